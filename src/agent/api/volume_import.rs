//! Asks for room for each piece of a `volume import`. The command that unpacks it runs in a container, and cannot ask.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use futures_util::stream::{self, StreamExt as _};

use pannier_api::handles::{ExecInput, ExecInputs, ExecOutput, ExecOutputs};
use pannier_files::room::{self, Refusal};

/// Runs a session whose input is written to `disk`. At a refusal the input ends, so the command removes what it has unpacked. The
/// refusal then takes the place of the command's own error.
pub(super) fn within_room(disk: PathBuf, inputs: ExecInputs, run: impl FnOnce(ExecInputs) -> ExecOutputs) -> ExecOutputs {
    let refusal = Arc::new(OnceLock::<Refusal>::new());
    let noted = Arc::clone(&refusal);
    let admit = move |input: ExecInput| {
        if let ExecInput::Stdin(piece) = &input
            && noted.get().is_none()
            && let Err(refusal) = room::make_for_piece(&disk, piece.len() as u64)
        {
            noted.get_or_init(|| refusal);
        }
        if noted.get().is_some() { ExecInput::CloseStdin } else { input }
    };
    let explain = move |output| match (refusal.get(), output) {
        (Some(_), Ok(ExecOutput::Stderr(_))) => Vec::new(),
        (Some(refusal), Ok(ExecOutput::Exited(_))) => {
            let message = format!("the import was undone, because {refusal}\n");
            vec![Ok(ExecOutput::Stderr(message.into())), Ok(ExecOutput::Exited(1))]
        }
        (_, output) => vec![output],
    };
    run(inputs.map(admit).boxed()).map(explain).flat_map(stream::iter).boxed()
}
