//! Removes tokens that have expired. It is a part of garbage collection.

use pannier_model::acl::{OneTimeToken, Token};
use pannier_model::security::SecurityChange;
use pannier_state::objects::Write;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// Limits the size of one log entry.
const MAX_WRITES: usize = 10_000;

/// Tokens that ended before `earliest` stay.
pub(crate) fn removals(state: &State, earliest: Timestamp, now: Timestamp) -> Vec<Command> {
    let earlier = state.security().api_tokens.values().filter(|token| token.is_valid(earliest) && !token.is_valid(now));
    let mut commands: Vec<Command> =
        earlier.map(|token| Command::ChangeSecurity { change: SecurityChange::RevokeApiToken(token.id) }).collect();
    let tokens = state
        .objects::<Token>()
        .filter(|token| token.is_valid(earliest) && !token.is_valid(now))
        .map(|token| Write::<Token>::delete(token.digest).into());
    let one_time = state.objects::<OneTimeToken>().filter(|row| row.expires_at <= now);
    let writes: Vec<_> =
        tokens.chain(one_time.map(|row| Write::<OneTimeToken>::delete(row.token).if_index(Some(row.modify_index)).into())).collect();
    commands.extend(writes.chunks(MAX_WRITES).map(|writes| Command::WriteObjects { writes: writes.to_vec() }));
    commands
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::TokenId;
    use pannier_model::security::{Access, ApiToken};

    #[test]
    fn expired_tokens_of_all_forms_are_removed() {
        let mut state = State::default();
        for (byte, expires_at) in [(1, Some(Timestamp(5))), (2, Some(Timestamp(9))), (3, None)] {
            let id = TokenId(u128::from(byte));
            let token = ApiToken { id, name: "".into(), access: Access::Read, created_at: Timestamp(0), expires_at, create_index: 0 };
            state.must(Write::put(Token::of_earlier_form([byte; 32], &token)).into());
            state.must(Command::ChangeSecurity { change: SecurityChange::AddApiToken([byte; 32], token) });
            let expires_at = expires_at.unwrap_or(Timestamp(6));
            let one_time = OneTimeToken {
                token: [byte; 32],
                digest: [0; 32],
                sealed_secret: Vec::new(),
                expires_at,
                create_index: 0,
                modify_index: 0,
            };
            state.must(Write::put(one_time).into());
        }
        for command in removals(&state, Timestamp(0), Timestamp(5)) {
            state.must(command);
        }
        assert_eq!([1, 2, 3].map(|byte| state.token(&[byte; 32]).is_some()), [false, true, true]);
        assert_eq!(state.objects::<OneTimeToken>().count(), 2);
        assert!(removals(&state, Timestamp(0), Timestamp(5)).is_empty());
    }
}
