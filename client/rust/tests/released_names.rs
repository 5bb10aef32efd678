//! Programs that were written against a release find its names. This reads the source as rustfmt lays it out:
//! items begin in the first column, and their members are indented once.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs};

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// Returns the type that a line declares, or implements without a trait.
fn type_of(line: &str) -> Option<&str> {
    if line.starts_with("pub struct ") || line.starts_with("pub enum ") {
        return words(line).nth(2);
    }
    let inherent = line.starts_with("impl") && !line.contains(" for ");
    inherent.then(|| words(line.trim_end_matches(" {").rsplit([' ', ':']).next()?).next()).flatten()
}

/// Returns the public method, constant, field or variant that a line of an item declares.
fn member_of<'a>(item: &str, line: &'a str, in_setters: bool) -> Option<&'a str> {
    let line = line.strip_prefix(if in_setters { "        " } else { "    " })?;
    let public = line.starts_with("pub ") || in_setters || item.starts_with("pub enum ");
    let name = words(line).find(|word| !["pub", "async", "const", "fn"].contains(word));
    name.filter(|_| public && line.starts_with(char::is_alphabetic))
}

fn public_names() -> BTreeSet<String> {
    let root = fs::read_to_string("src/lib.rs").unwrap();
    let lists = root.split("\npub use ").skip(1).filter_map(|rest| rest.split(';').next()?.rsplit("::").next());
    let exported: BTreeSet<_> = lists.flat_map(words).collect();
    let mut names: BTreeSet<_> = exported.iter().map(|name| name.to_string()).collect();
    for path in files(Path::new("src")).into_iter().filter(|path| path.extension().is_some_and(|e| e == "rs")) {
        let source = fs::read_to_string(path).unwrap();
        let macros = source.split("#[macro_export]").skip(1).filter_map(|rest| words(rest).nth(1));
        names.extend(macros.map(|name| format!("{name}!")));
        let (mut item, mut in_setters) = ("", false);
        for line in source.lines() {
            if line.starts_with(|c: char| !c.is_whitespace()) {
                item = line;
            }
            in_setters = line.starts_with("    setters!") || (in_setters && line != "    }");
            let owner = type_of(item).filter(|name| exported.contains(name));
            names.extend(owner.zip(member_of(item, line, in_setters)).map(|(owner, name)| format!("{owner}::{name}")));
        }
    }
    names
}

#[test]
fn released_names_remain() {
    let names = public_names();
    if let Ok(path) = env::var("IDB_TEST_NAMES") {
        fs::write(path, names.iter().fold(String::new(), |text, name| text + name + "\n")).unwrap();
    }
    let mut lists = files(Path::new("../../testdata/formats"));
    lists.retain(|path| path.to_string_lossy().contains("names-rust-"));
    let released: String = lists.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
    assert!(!released.is_empty());
    let missing: Vec<_> = released.lines().filter(|name| !names.contains(*name)).collect();
    assert!(missing.is_empty(), "these names are gone: {missing:?}");
}
