//! Checks that the program compiles for macOS and the library for Windows. Nothing is linked or run.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use tenure_test_databases::missing;

use crate::Outcome;
use crate::step::{command_line, program_path, run_command};
use crate::tools::{self, Tool};

/// A version for which conda-forge has the compiler and the standard libraries of all targets.
const RUST_VERSION: &str = "1.96.0";
/// Zig includes a C compiler and the C headers of both systems.
const ZIG_VERSION: &str = "0.15.2";

const TARGETS: [Target; 2] = [
    Target {
        name: "macOS: the program and xtask",
        triple: "aarch64-apple-darwin",
        zig_triple: "aarch64-macos",
        zig_archiver: "ar",
        selection: &["--package", "tenure-cli", "--package", "xtask"],
    },
    Target {
        name: "Windows: the library",
        triple: "x86_64-pc-windows-msvc",
        // Zig has the headers of MinGW, not those of Microsoft.
        zig_triple: "x86_64-windows-gnu",
        zig_archiver: "lib",
        selection: &["--package", "tenure", "--features", "testing"],
    },
];

/// Removes the target in the notation of LLVM, which Zig does not read, and turns off all that takes time.
const COMPILER_SCRIPT: &str = r#"#!/bin/sh
for word; do
    shift
    case $word in --target=*) ;; *) set -- "$@" "$word" ;; esac
done
exec "$TENURE_ZIG" cc -target "$TENURE_ZIG_TARGET" -I "${0%/*}/include" "$@" -O0 -g0 -fno-sanitize=undefined
"#;
const ARCHIVER_SCRIPT: &str = "#!/bin/sh\nexec \"$TENURE_ZIG\" \"$TENURE_ZIG_ARCHIVER\" \"$@\"\n";

/// Headers of macOS that Zig lacks, with the declarations that mimalloc uses.
const APPLE_HEADERS: [(&str, &str); 2] = [
    ("CommonCrypto/CommonCryptoError.h", "enum { kCCSuccess = 0 };\n"),
    (
        "CommonCrypto/CommonRandom.h",
        "int CCRandomGenerateBytes(void *bytes, __SIZE_TYPE__ count);\n",
    ),
];

/// A system, and what must compile for it.
struct Target {
    name: &'static str,
    triple: &'static str,
    zig_triple: &'static str,
    /// The subcommand of Zig that takes the arguments of the system's archiver.
    zig_archiver: &'static str,
    /// Arguments of cargo.
    selection: &'static [&'static str],
}

/// Installs the compilers in the target directory, and checks each target with warnings denied.
///
/// # Errors
/// If micromamba is missing. If a command fails, with its command line.
pub(crate) fn check(root: &Path) -> Outcome {
    install_rust()?;
    install_zig()?;
    for target in &TARGETS {
        println!("\n==> {}", target.name);
        run_command(cargo_check(root, target))?;
    }
    Ok(())
}

fn install_rust() -> Outcome {
    let prefix = rust_prefix();
    let is_installed = |target: &Target| prefix.join("lib/rustlib").join(target.triple).exists();
    if TARGETS.iter().all(is_installed) {
        return Ok(());
    }
    if missing("micromamba") {
        return Err("install micromamba, which gets Rust for other systems from conda-forge".into());
    }
    let mut create = Command::new("micromamba");
    create.args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]);
    create.arg("--prefix").arg(prefix).arg(format!("rust={RUST_VERSION}"));
    create.args(TARGETS.map(|target| format!("rust-std-{}={RUST_VERSION}", target.triple)));
    println!("{}", command_line(&create));
    run_command(create)
}

fn install_zig() -> Outcome {
    if !zig().exists() {
        let environment = path("pip");
        tools::provide(&[Tool::PythonVenv])?;
        let mut create = Command::new("python3");
        create.args(["-m", "venv"]).arg(&environment);
        run_command(create)?;
        let mut install = Command::new(environment.join("bin/pip"));
        install.args(["install", "--quiet", "--disable-pip-version-check", "--target"]);
        install.arg(zig_prefix()).arg(format!("ziglang=={ZIG_VERSION}"));
        println!("{}", command_line(&install));
        run_command(install)?;
    }
    for (name, text) in APPLE_HEADERS {
        write(&path("include").join(name), text, 0o644)?;
    }
    write(&path("cc"), COMPILER_SCRIPT, 0o755)?;
    write(&path("archiver"), ARCHIVER_SCRIPT, 0o755)
}

/// Leaves a file with this text untouched, because cargo would compile again what has included it.
fn write(path: &Path, text: &str, mode: u32) -> Outcome {
    if fs::read_to_string(path).is_ok_and(|found| found == text) {
        return Ok(());
    }
    fs::create_dir_all(path.parent().expect("the file is in the target directory"))
        .and_then(|()| fs::write(path, text))
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
        .map_err(|error| format!("{}: {error}", path.display()))
}

fn cargo_check(root: &Path, target: &Target) -> Command {
    let programs = rust_prefix().join("bin");
    let suffix = target.triple.replace('-', "_");
    let mut cargo = Command::new(programs.join("cargo"));
    cargo
        .args(["check", "--locked", "--target", target.triple])
        .args(target.selection)
        .current_dir(root)
        .env("CARGO_TARGET_DIR", path("build"))
        .env("RUSTC", programs.join("rustc"))
        .env("RUSTFLAGS", "-Dwarnings")
        .env(format!("CC_{suffix}"), path("cc"))
        .env(format!("AR_{suffix}"), path("archiver"))
        .env("TENURE_ZIG", zig())
        .env("TENURE_ZIG_TARGET", target.zig_triple)
        .env("TENURE_ZIG_ARCHIVER", target.zig_archiver)
        .env("ZIG_GLOBAL_CACHE_DIR", path("zig-cache"))
        .env("ZIG_LOCAL_CACHE_DIR", path("zig-cache"))
        .env("AWS_LC_SYS_PREBUILT_NASM", "1");
    cargo
}

fn rust_prefix() -> PathBuf {
    path(&format!("rust-{RUST_VERSION}"))
}

fn zig_prefix() -> PathBuf {
    path(&format!("zig-{ZIG_VERSION}"))
}

fn zig() -> PathBuf {
    zig_prefix().join("ziglang/zig")
}

fn path(name: &str) -> PathBuf {
    program_path("cross", name)
}
