//! Parts that pages share. `assets/style.css` describes the classes that pages use directly.

mod links;
mod meters;
mod sections;
mod states;
mod times;

pub use links::*;
pub use meters::*;
pub use sections::*;
pub use states::*;
pub use times::*;
