//! Terminates the process when a shard's thread panics.
//!
//! Two mechanisms do this. The first is a panic hook, which sees every panic on a shard's thread
//! before the stack unwinds. That includes panics in tasks spawned by libraries such as quinn,
//! which the runtime would otherwise swallow. The second is a guard around each
//! [`hadal_env::Env::spawn`] task, which still works if the hook is later replaced.

use crate::passes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use std::any::Any;
use std::cell::Cell;
use std::future::Future;
use std::io::Write;
use std::panic::{AssertUnwindSafe, PanicHookInfo};
use std::pin::pin;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// The process's exit code after a panic on a shard (`EX_SOFTWARE` in sysexits.h).
pub const PANIC_EXIT_CODE: i32 = 70;

/// How long logging may delay the exit after a panic or a fatal error.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);

thread_local! {
    static ON_SHARD: Cell<bool> = const { Cell::new(false) };
    static TASK: Cell<&'static str> = const { Cell::new("main") };
}

/// A guard that marks the current thread as a shard thread, so that a panic on that thread
/// terminates the process. The field holds the previous mark, which is restored on drop.
pub(crate) struct ShardMark(bool);

impl ShardMark {
    pub(crate) fn is_set() -> bool {
        ON_SHARD.get()
    }

    pub(crate) fn new() -> Self {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let previous_hook = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |info| {
                let is_on_shard = ON_SHARD.try_with(Cell::get).unwrap_or(false);
                if is_on_shard {
                    // The previous hook prints to standard error, which may be blocked.
                    exit_within(LOG_TIMEOUT, PANIC_EXIT_CODE);
                }
                previous_hook(info);
                if is_on_shard {
                    on_panic(info);
                }
            }));
        });
        Self(ON_SHARD.replace(true))
    }
}

impl Drop for ShardMark {
    fn drop(&mut self) {
        ON_SHARD.set(self.0);
    }
}

fn on_panic(info: &PanicHookInfo<'_>) {
    let panic_location = info
        .location()
        .map_or_else(|| "an unknown location".to_owned(), ToString::to_string);
    exit_after_panic(&format!(
        "panicked at {panic_location}: {}",
        message(info.payload())
    ));
}

fn message(payload: &(dyn Any + Send)) -> &str {
    if let Some(text) = payload.downcast_ref::<&str>() {
        text
    } else if let Some(text) = payload.downcast_ref::<String>() {
        text
    } else {
        "(no message)"
    }
}

fn exit_after_panic(description: &str) -> ! {
    let task = TASK.try_with(Cell::get).unwrap_or("unknown");
    let thread = std::thread::current();
    let text = format!(
        "shard {} task {task} {description}",
        thread.name().unwrap_or("unnamed")
    );
    stop_process(PANIC_EXIT_CODE, &text)
}

static IS_EXITING: AtomicBool = AtomicBool::new(false);

/// Returns whether [`exit_within`] has been called.
pub(crate) fn is_exiting() -> bool {
    IS_EXITING.load(Relaxed)
}

/// Makes the process exit with `exit_code` if it is still running after `timeout`. Call this before
/// a shutdown step that could block, for example on a hung disk.
pub fn exit_within(timeout: Duration, exit_code: i32) {
    IS_EXITING.store(true, Relaxed);
    let thread = std::thread::Builder::new().name("exit timeout".to_owned());
    drop(thread.spawn(move || {
        std::thread::sleep(timeout);
        std::process::exit(exit_code);
    }));
}

/// Logs the reason and exits. Also writes it to standard error, in case no logger is installed.
pub(crate) fn stop_process(exit_code: i32, reason: &str) -> ! {
    // Standard error may be blocked, or the logger may have panicked while it held its locks.
    exit_within(LOG_TIMEOUT, exit_code);
    // Write the earlier lines first, so that the log stays in order.
    hadal_trace::flush_log();
    let text = format!("hadal is exiting with exit code {exit_code}: {reason}\n");
    drop(std::io::stderr().write_all(hadal_trace::mark_as_error(text).as_bytes()));
    tracing::error!(exit_code, reason, "exiting");
    hadal_trace::flush_log();
    std::process::exit(exit_code)
}

/// Spawns a task on this shard, and includes its name in the message if it panics.
///
/// The task is boxed so that tokio's task machinery is compiled once instead of for every future.
pub(crate) fn spawn_guarded(name: &'static str, task: LocalBoxFuture<'static, ()>) {
    drop(tokio::task::spawn_local(guard_task(name, task)));
}

async fn guard_task(name: &'static str, task: LocalBoxFuture<'static, ()>) {
    let mut task = pin!(AssertUnwindSafe(task).catch_unwind());
    let result = std::future::poll_fn(|cx| {
        let outer = TASK.replace(name);
        let poll = passes::poll_task(name, || task.as_mut().poll(cx));
        TASK.set(outer);
        poll
    })
    .await;
    if let Err(payload) = result {
        TASK.set(name);
        exit_after_panic(&format!("panicked: {}", message(&*payload)));
    }
}
