//! Finds which files of a crate import from which, by the paths in their text.
//!
//! A name is imported from the file that defines it, also if another file re-exports it. A `mod` line imports nothing, and
//! neither does a call of a method.

use std::collections::{BTreeMap, BTreeSet};

use super::paths::{Paths, Segments};

/// For each file, the files that it imports from, with the names.
pub(super) type Imports<'a> = BTreeMap<&'a str, BTreeMap<&'a str, BTreeSet<&'a str>>>;

/// `use` items that are followed for one name. `use name::name` would be followed for ever.
const USES_MAX: usize = 8;

/// The files of a crate, by the paths of their modules.
struct Modules<'a>(BTreeMap<Segments<'a>, (&'a str, Paths<'a>)>);

/// `sources` has the path of each file below `src`, and its text.
pub(super) fn find<'a>(sources: impl Iterator<Item = (&'a str, &'a str)>) -> Imports<'a> {
    let mut sources: Vec<_> = sources.collect();
    // The last one is the root: a program beside a library is a crate of its own.
    sources.sort_by_key(|(file, _)| *file == "lib.rs");
    let parse = |(file, text)| (module_of(file), (file, Paths::parse(text)));
    let modules = Modules(sources.into_iter().map(parse).collect());
    modules.0.iter().map(|(module, (file, _))| (*file, modules.imports_of(module))).collect()
}

fn module_of(file: &str) -> Segments<'_> {
    match file {
        "lib.rs" | "main.rs" => Vec::new(),
        _ => file.trim_end_matches(".rs").split('/').collect(),
    }
}

impl<'a> Modules<'a> {
    fn imports_of(&self, module: &[&'a str]) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
        let (own_file, paths) = &self.0[module];
        let items = paths.used.iter().filter_map(|path| self.resolve(module, path, USES_MAX));
        let mut imports: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (file, name) in items.filter(|(file, _)| file != own_file) {
            imports.entry(file).or_default().insert(name);
        }
        imports
    }

    /// The file and the name of the item that a path in `module` leads to. `None` for modules and for items of other crates.
    fn resolve(
        &self,
        module: &[&'a str],
        path: &[&'a str],
        uses_left: usize,
    ) -> Option<(&'a str, &'a str)> {
        let first = path.first()?;
        let is_in_crate = ["crate", "self", "super"].contains(first)
            || self.0.contains_key(&[module, &[first]].concat())
            || self.0[module].1.bound.contains_key(first);
        if is_in_crate { self.follow(module, path, uses_left) } else { None }
    }

    fn follow(
        &self,
        module: &[&'a str],
        path: &[&'a str],
        uses_left: usize,
    ) -> Option<(&'a str, &'a str)> {
        let ((file, paths), (&first, rest)) = (self.0.get(module)?, path.split_first()?);
        let child = [module, &[first]].concat();
        match (first, paths.bound.get(first)) {
            ("crate", _) => self.follow(&[], rest, uses_left),
            ("self", _) => self.follow(module, rest, uses_left),
            ("super", _) => self.follow(module.split_last()?.1, rest, uses_left),
            // A function can have the name of its module.
            (_, bound) if self.0.contains_key(&child) && (bound.is_none() || !rest.is_empty()) => {
                self.follow(&child, rest, uses_left)
            }
            (_, Some(bound)) => {
                self.resolve(module, &[bound, rest].concat(), uses_left.checked_sub(1)?)
            }
            (_, None) => Some((file, first)),
        }
    }
}
