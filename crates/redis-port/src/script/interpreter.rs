//! Runs scripts within limits. Each thread has one interpreter, which compiles a script once.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaOptions, MultiValue, StdLib, Table, Value, VmState};
use rustix::time::{ClockId, clock_gettime};

use super::values::{Word, reply_of, value_of};
use super::{Script, ScriptHash, hash_of, result_bytes_max};
use crate::error::{Error, shown};
use crate::reply::Reply;
use crate::request::{COMMAND_BYTES_MAX, WORDS_MAX};
use crate::transaction::Transaction;

const INSTRUCTIONS_MAX: u32 = 100_000;
/// One instruction can copy or compare megabytes.
const PROCESSOR_TIME_MAX: Duration = Duration::from_millis(100);
/// Both limits apply to each started group of this many keys.
const KEYS_PER_GROUP: usize = 1_000;
const INSTRUCTIONS_PER_CHECK: u32 = 100;
const MEMORY_BYTES_MAX: usize = 4 << 20;
/// Garbage of one run above which it is collected at once. Otherwise it would add to the memory of the next run.
const GARBAGE_BYTES_MAX: usize = 64 << 10;
/// Compiled scripts of a thread. Programs have a handful.
const COMPILED_MAX: usize = 128;
/// Stands in the errors of `globals.lua` that Redis may not have.
const REFUSAL_MARK: &str = "[refused]";

thread_local! {
    static INTERPRETER: RefCell<Interpreter> =
        RefCell::new(Interpreter::new().expect("the globals of scripts are valid Lua"));
}

impl Script {
    pub(super) fn check_syntax(&self) -> Result<(), Error> {
        INTERPRETER.with_borrow_mut(|it| it.compile(self)).map(drop).map_err(failure)
    }

    pub(crate) fn run(
        &self,
        transaction: &mut Transaction,
        keys: &[Bytes],
        arguments: &[Bytes],
    ) -> Result<Reply, Error> {
        let groups = keys.len().div_ceil(KEYS_PER_GROUP).max(1) as u32;
        INTERPRETER.with_borrow_mut(|interpreter| {
            interpreter.run.replace(Run {
                transaction: std::mem::take(transaction),
                groups,
                ..Run::default()
            });
            let result = interpreter.call(self, keys, arguments);
            let run = interpreter.run.take();
            *transaction = run.transaction;
            match run.error {
                Some(error) => Err(error),
                None => reply_of(&result.map_err(failure)?, result_bytes_max(keys.len())),
            }
        })
    }
}

struct Interpreter {
    lua: Lua,
    /// What scripts see: a read-only view of `variables`.
    globals: Table,
    variables: Table,
    compiled: HashMap<ScriptHash, Function>,
    run: Rc<RefCell<Run>>,
}

/// The run in progress.
#[derive(Default)]
struct Run {
    transaction: Transaction,
    /// What has ended the script from outside: a command or a limit.
    error: Option<Error>,
    /// See [`KEYS_PER_GROUP`].
    groups: u32,
    instructions: u32,
    /// The processor time of this thread when it was first read. Most scripts end before.
    first_checked_at: Option<Duration>,
}

impl Interpreter {
    fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        let run = Rc::new(RefCell::new(Run::default()));
        let command = |is_protected: bool| {
            let run = run.clone();
            lua.create_function(move |lua, words: MultiValue| {
                let mut run = run.borrow_mut();
                match run.execute(words) {
                    Ok(reply) => value_of(lua, reply),
                    Err(Error::Usual(text)) if is_protected => value_of(lua, Reply::Error(text)),
                    Err(error) => Err(run.fail(error.within_script())),
                }
            })
        };
        let (call, protected_call) = (command(false)?, command(true)?);
        let sha1 = lua.create_function(|lua, text: mlua::LuaString| {
            lua.create_string(hash_of(&text.as_bytes()))
        })?;
        let arguments = (call, protected_call, sha1, WORDS_MAX, REFUSAL_MARK);
        let (globals, variables) =
            lua.load(include_str!("globals.lua")).set_name("=globals").call(arguments)?;
        let checked = run.clone();
        let triggers = HookTriggers::new().every_nth_instruction(INSTRUCTIONS_PER_CHECK);
        lua.set_global_hook(triggers, move |_, _| checked.borrow_mut().check_limits())?;
        // mlua panics if it cannot make room for references, as it could not while a script uses all its memory.
        let references = (0..2 * WORDS_MAX).map(|_| lua.create_table());
        drop(references.collect::<mlua::Result<Vec<_>>>()?);
        Ok(Interpreter { lua, globals, variables, compiled: HashMap::new(), run })
    }

    fn compile(&mut self, script: &Script) -> mlua::Result<Function> {
        if let Some(function) = self.compiled.get(&script.hash) {
            return Ok(function.clone());
        }
        let chunk = self.lua.load(&*script.source).set_name("=script");
        let function = chunk
            .set_mode(ChunkMode::Text)
            .set_environment(self.globals.clone())
            .into_function()?;
        if self.compiled.len() == COMPILED_MAX {
            self.compiled.clear();
        }
        self.compiled.insert(script.hash, function.clone());
        Ok(function)
    }

    fn call(
        &mut self,
        script: &Script,
        keys: &[Bytes],
        arguments: &[Bytes],
    ) -> mlua::Result<Value> {
        let function = self.compile(script)?;
        let used = self.lua.used_memory();
        self.variables.raw_set("KEYS", self.table_of(keys)?)?;
        self.variables.raw_set("ARGV", self.table_of(arguments)?)?;
        self.lua.set_memory_limit(self.lua.used_memory() + MEMORY_BYTES_MAX)?;
        let result = function.call(());
        // Zero: no limit.
        self.lua.set_memory_limit(0)?;
        if self.lua.used_memory() > used + GARBAGE_BYTES_MAX {
            self.lua.gc_collect()?;
        }
        result
    }

    fn table_of(&self, words: &[Bytes]) -> mlua::Result<Table> {
        self.lua.create_sequence_from(words.iter().map(mlua::LuaString::wrap))
    }
}

impl Run {
    fn execute(&mut self, words: MultiValue) -> Result<Reply, Error> {
        let words = words.iter().map(Word::of).collect::<Result<Vec<_>, _>>()?;
        let words: Vec<&[u8]> = words.iter().map(Word::bytes).collect();
        // No limit can end a command, and repeating a long key costs a script no memory.
        if words.iter().map(|word| word.len()).sum::<usize>() > COMMAND_BYTES_MAX {
            let max = COMMAND_BYTES_MAX >> 10;
            return Err(Error::script(format_args!(
                "a command that it calls must not have more than {max} KiB"
            )));
        }
        match words[..] {
            [] => Err(Error::usual("Please specify at least one argument for this redis lib call")),
            [name, ref arguments @ ..] => self.transaction.call(name, arguments),
        }
    }

    fn check_limits(&mut self) -> mlua::Result<VmState> {
        let (instructions_max, time_max) =
            (self.groups * INSTRUCTIONS_MAX, self.groups * PROCESSOR_TIME_MAX);
        self.instructions += INSTRUCTIONS_PER_CHECK;
        if self.instructions > instructions_max {
            return Err(self.fail(Error::script(format_args!(
                "it needs more than the limit of {instructions_max} instructions; shorten its \
                 loops"
            ))));
        }
        // Lua counts on from run to run, so even a short script can get one check. It is spared the system call.
        if self.instructions == INSTRUCTIONS_PER_CHECK {
            return Ok(VmState::Continue);
        }
        let now = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        if now.saturating_sub(*self.first_checked_at.get_or_insert(now)) > time_max {
            return Err(self.fail(Error::script(format_args!(
                "it needs more than the limit of {time_max:?} to run; do less in one script"
            ))));
        }
        Ok(VmState::Continue)
    }

    /// Returns an error that ends the script.
    fn fail(&mut self, error: Error) -> mlua::Error {
        self.error = Some(error);
        mlua::Error::runtime("")
    }
}

fn failure(error: mlua::Error) -> Error {
    match error {
        mlua::Error::MemoryError(_) => Error::script(format_args!(
            "it needs more than the limit of {} MiB of memory",
            MEMORY_BYTES_MAX >> 20
        )),
        mlua::Error::CallbackError { cause, .. } => failure(mlua::Error::clone(&cause)),
        // Further lines are the stack.
        other => {
            let text = other.to_string();
            let line = text.lines().next().unwrap_or_default();
            let error = Error::script(shown(line.replacen(REFUSAL_MARK, "", 1).as_bytes()));
            if line.contains(REFUSAL_MARK) { error } else { error.generic() }
        }
    }
}
