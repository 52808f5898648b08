//! `var init`: writes an example specification.

use clap::Args;

use crate::exit::{Exit, Outcome};
use crate::local_files;
use crate::output::print;

const HCL_EXAMPLE: &str = include_str!("spec.nv.hcl");
const JSON_EXAMPLE: &str = include_str!("spec.nv.json");

/// Write an example specification of a variable
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier var init\n  pannier var init -out=json web.nv.json")]
pub struct InitArgs {
    /// File to write [default: spec.nv.hcl or spec.nv.json]
    #[arg(value_name = "FILE")]
    file: Option<String>,
    /// Format of the file
    #[arg(long, value_name = "FORMAT", default_value = "hcl", value_parser = ["hcl", "json"])]
    out: String,
    /// Print no message
    #[arg(long)]
    quiet: bool,
}

impl InitArgs {
    pub fn run(self) -> Outcome {
        let (name, text) = if self.out == "json" { ("spec.nv.json", JSON_EXAMPLE) } else { ("spec.nv.hcl", HCL_EXAMPLE) };
        let file = self.file.as_deref().unwrap_or(name);
        local_files::write_new(file, text)?;
        if !self.quiet {
            print(&format!("Example variable specification written to {file}"))?;
        }
        Ok(Exit::Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::specification::{from_hcl, from_json};
    use pannier_wire::types::variable::Variable;

    #[test]
    fn both_examples_describe_the_same_variable() {
        let variable: Variable = from_hcl(HCL_EXAMPLE, "spec.nv.hcl").unwrap();
        assert_eq!(variable.items.as_ref().unwrap().len(), 2);
        assert_eq!(variable, from_json(JSON_EXAMPLE).unwrap());
    }
}
