//! Sends status notifications to systemd. They have no effect if the process is not running under
//! systemd.

use sd_notify::NotifyState;

/// Reports that the process is ready to serve, which lets `systemctl start` return.
pub(crate) fn notify_ready() {
    // Sending blocks while systemd's queue is full, and the calling shard must not block.
    drop(tokio::task::spawn_blocking(|| {
        send_state(NotifyState::Ready)
    }));
}

/// Reports that no shard is stuck. If the unit sets `WatchdogSec`, systemd restarts the process
/// when it receives no such notification within that time.
pub(crate) fn notify_alive() {
    if sd_notify::watchdog_enabled().is_some() {
        send_state(NotifyState::Watchdog);
    }
}

fn send_state(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!("cannot notify systemd: {error}");
    }
}
