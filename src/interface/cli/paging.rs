//! The flags that filter a list and split it into pages.

use clap::Args;

use crate::output::note;
use pannier_client::{Indexed, Rows};

/// The filter and pagination flags of a list.
#[derive(Args)]
pub struct PageArgs {
    /// Show only entries that match this expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// The largest number of entries to show
    #[arg(long, value_name = "COUNT")]
    per_page: Option<u64>,
    /// Token for the next page, printed with the previous one
    #[arg(long, value_name = "TOKEN")]
    page_token: Option<String>,
}

impl PageArgs {
    pub fn rows(&self) -> Rows<'_> {
        Rows {
            filter: self.filter.as_deref().unwrap_or_default(),
            per_page: self.per_page.unwrap_or_default(),
            next_token: self.page_token.as_deref().unwrap_or_default(),
            ..Rows::default()
        }
    }
}

pub fn note_next<T>(page: &Indexed<T>) {
    if !page.next_token.is_empty() {
        note(&format!("There are more results: continue with -page-token {}", page.next_token));
    }
}
