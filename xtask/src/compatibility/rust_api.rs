//! Compares the public Rust interface with that of the baseline, by `cargo semver-checks`.
//!
//! By itself, that tool builds all dependencies for each crate and version. Here it gets rustdoc's JSON, which is made
//! in one target directory.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::Extent;
use super::baseline::{Baseline, read, with_other_version};
use crate::Outcome;
use crate::step::{at, cargo, program_path, run_command};

const TOOL: &str = "cargo-semver-checks";
/// It must know the JSON format of the toolchain.
const TOOL_VERSION: &str = "0.51.0";

const PUBLIC_CRATES: [&str; 4] = ["tenure", "tenure_api", "tenure_guard", "tenure_rowlock"];
/// Crates of which only what the public ones re-export is checked. The tool does not follow those re-exports.
const INNER_CRATES: [&str; 2] = ["tenure_core", "tenure_store"];

/// Fails for each change that would need a major version.
pub(super) fn check(baseline: &Baseline, _: Extent) -> Outcome {
    let root = &baseline.repository;
    let tool = install_tool(root)?;
    let (old, new) = (baseline.directory.join("api"), program_path("compatibility", "api"));
    if !old.exists() {
        document_baseline(root, baseline, &old)?;
    }
    document(root, &new)?;
    let is_broken = |name: &&str| {
        println!("{name}");
        let mut compare = Command::new(&tool);
        compare.args(["semver-checks", "--release-type", "minor"]);
        compare.arg("--baseline-rustdoc").arg(json_path(&old, name));
        compare.arg("--current-rustdoc").arg(json_path(&new, name));
        run_command(compare).is_err()
    };
    let broken: Vec<&str> = crates().filter(is_broken).collect();
    if broken.is_empty() { Ok(()) } else { Err(format!("{TOOL} fails for {}", broken.join(", "))) }
}

fn crates() -> impl Iterator<Item = &'static str> {
    PUBLIC_CRATES.into_iter().chain(INNER_CRATES)
}

fn install_tool(root: &Path) -> Result<PathBuf, String> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache =
        cache.or_else(|| Some(std::env::home_dir()?.join(".cache"))).ok_or("HOME is not set")?;
    let prefix = cache.join(format!("tenure/{TOOL}-{TOOL_VERSION}"));
    let tool = prefix.join("bin").join(TOOL);
    if !tool.exists() {
        let mut install =
            cargo(root, &["install", "--locked", "--debug", TOOL, "--version", TOOL_VERSION]);
        // Its own profile optimises all dependencies.
        install.args(["--config", r#"profile.dev.package."*".opt-level=0"#]);
        install.args(["--config", "profile.dev.debug=false", "--root"]).arg(prefix);
        run_command(install)?;
    }
    Ok(tool)
}

fn document_baseline(root: &Path, baseline: &Baseline, output: &Path) -> Outcome {
    let source = baseline.extract("rust")?;
    let (manifest, unfinished) = (source.join("Cargo.toml"), source.join("api"));
    let adapted = adapt_manifest(&read(&manifest)?, &read(&root.join("Cargo.toml"))?);
    fs::write(&manifest, adapted).map_err(at(&manifest))?;
    document(&source, &unfinished)?;
    let public = PUBLIC_CRATES.iter().map(|name| read_json(&json_path(&unfinished, name)));
    let public = public.collect::<Result<Vec<_>, _>>()?;
    for name in INNER_CRATES {
        let path = json_path(&unfinished, name);
        let mut inner = read_json(&path)?;
        keep_reexported(&mut inner, name, &public)
            .ok_or(format!("no re-export of {name} was found"))?;
        fs::write(&path, inner.to_string()).map_err(at(&path))?;
    }
    fs::rename(unfinished, output).map_err(at(output))
}

/// Lets the baseline share the target directory. With the present profiles, cargo reuses the dependencies.
fn adapt_manifest(old: &str, present: &str) -> String {
    let profiles =
        |manifest: &str| manifest.find("\n[profile.").expect("the workspace has profiles");
    with_other_version(&old[..profiles(old)]) + &present[profiles(present)..]
}

/// Writes the JSON of each crate to a directory.
fn document(workspace: &Path, output: &Path) -> Outcome {
    fs::create_dir_all(output).map_err(at(output))?;
    let documentation = program_path("doc", "");
    // Fewer packages would give the dependencies other features.
    let mut doc = cargo(workspace, &["doc", "--workspace", "--lib", "--no-deps", "--all-features"]);
    doc.arg("--target-dir").arg(documentation.parent().expect("it is in the target directory"));
    doc.env("RUSTDOC", write_rustdoc_wrapper(output)?).env(
        "RUSTDOCFLAGS",
        "-Zunstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow",
    );
    run_command(doc)?;
    crates().try_for_each(|name| {
        let made = json_path(&documentation, name);
        fs::rename(&made, json_path(output, name)).map_err(at(&made))
    })
}

/// The script skips other crates, and permits the unstable format. If cargo had that variable, it would build the
/// dependencies again.
fn write_rustdoc_wrapper(directory: &Path) -> Result<PathBuf, String> {
    let (path, names) = (directory.join("rustdoc"), Vec::from_iter(crates()).join("|"));
    let script = format!(
        "#!/bin/sh\ncase $CARGO_CRATE_NAME in ''|{names}) RUSTC_BOOTSTRAP=1 exec rustdoc \"$@\";; esac\n"
    );
    fs::write(&path, script).map_err(at(&path))?;
    fs::set_permissions(&path, Permissions::from_mode(0o755)).map_err(at(&path))?;
    Ok(path)
}

/// Removes from the root module of a crate what no public crate re-exports. `None`: nothing is left.
fn keep_reexported(inner: &mut Value, name: &str, public: &[Value]) -> Option<()> {
    let items =
        public.iter().filter_map(|json| json["index"].as_object()).flat_map(|index| index.values());
    let reexported: Vec<&str> = items
        .filter(|item| item["visibility"] == "public")
        .filter_map(|item| {
            item["inner"]["use"]["source"].as_str()?.strip_prefix(name)?.strip_prefix("::")
        })
        .collect();
    let pointer = format!("/index/{}/inner/module/items", inner["root"]);
    let mut kept = inner.pointer(&pointer)?.as_array()?.clone();
    kept.retain(|id| {
        let item = &inner["index"][id.to_string()];
        reexported.iter().any(|name| item["name"] == *name || item["inner"]["use"]["name"] == *name)
    });
    *inner.pointer_mut(&pointer)? = (!kept.is_empty()).then_some(kept)?.into();
    Some(())
}

fn json_path(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.json"))
}

fn read_json(path: &Path) -> Result<Value, String> {
    serde_json::from_str(&read(path)?).map_err(io::Error::from).map_err(at(path))
}
