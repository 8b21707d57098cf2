//! Records the compiler version, because results from different compilers are not comparable.

use std::process::Command;

fn main() {
    println!("cargo:rerun-if-env-changed=RUSTC");
    println!("cargo:rerun-if-changed=build.rs");
    let compiler = std::env::var("RUSTC").unwrap_or_else(|_| "rustc".into());
    let result = Command::new(compiler).arg("--version").output();
    let version = result
        .ok()
        .and_then(|output| String::from_utf8(output.stdout).ok())
        .unwrap_or_default();
    println!("cargo:rustc-env=HADAL_BENCH_RUSTC={}", version.trim());
}
