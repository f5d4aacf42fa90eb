//! Prints the public surface of a checkout, in the format of `released.txt`.

use std::io::Write;
use std::path::PathBuf;

fn main() -> anyhow::Result<()> {
    let root = std::env::args_os()
        .nth(1)
        .map_or_else(|| ".".into(), PathBuf::from);
    write!(std::io::stdout(), "{}", standby_compat::surface(&root)?)?;
    Ok(())
}
