//! Embeds the console again when a file is added to it. Cargo by itself watches only the files that it has seen.

#[allow(clippy::print_stdout)]
fn main() {
    println!("cargo::rerun-if-changed=static");
}
