//! How much of the machine's clock is believed where something is deleted by it. A clock that is days ahead would have
//! retention take everything, and followers take what their leader has let go of.
//!
//! The machine has one clock, so the process has one opinion of it. Until [`look`] is called it is believed.

mod jumps;

use parking_lot::Mutex;
use tracing::{debug, info, warn};

use crate::{
    dir::LogDirs,
    fs::{self, Durability},
};
use jumps::Jumps;

/// In each data directory: what the clock said last, and its jumps.
const FILE_NAME: &str = "last-known-time";

static JUMPS: Mutex<Jumps> = Mutex::new(Jumps::NONE);

/// Goes on from what the last life noted, before logs are opened. The clock says `now_ms`.
pub fn resume(dirs: &LogDirs, now_ms: i64) {
    let noted = dirs.in_service().find_map(|dir| {
        let bytes = fs::read_small(&dir.path().join(FILE_NAME)).ok()??;
        Jumps::parse(&String::from_utf8_lossy(&bytes))
    });
    let mut jumps = JUMPS.lock();
    noted.into_iter().for_each(|noted| jumps.resume(noted));
    if let Some(ms) = jumps.look(now_ms).filter(|ms| *ms > 0) {
        info!(
            minutes = ms / 60_000,
            "time has passed since this broker last ran, or its clock is wrong: for a day that time does not count for retention"
        );
    }
}

/// The clock says `now_ms`. To be called every few seconds; answers whether it has jumped.
pub fn look(now_ms: i64) -> bool {
    let jumped = JUMPS.lock().look(now_ms);
    match jumped.map(|ms| ms / 60_000) {
        Some(minutes @ 0..) => warn!(
            minutes,
            "the clock has jumped ahead, or the machine slept: for a day that time does not count for retention; look at the clock"
        ),
        Some(minutes) => warn!(minutes, "the clock was put back"),
        None => {}
    }
    jumped.is_some()
}

/// Another machine, the API server, says `other_ms` while the clock says `own_ms`.
pub fn compare(own_ms: i64, other_ms: i64) {
    let (before, now) = {
        let mut jumps = JUMPS.lock();
        (jumps.lead_ms(), jumps.compare(own_ms, other_ms))
    };
    if before == 0 && now > 0 {
        warn!(
            minutes = now / 60_000,
            "THE CLOCK IS AHEAD of the API server's, by which retention goes meanwhile; set the clock of this node"
        );
    }
}

/// Writes down what the next life goes on from. One that finds an older note believes less.
pub fn note(dirs: &LogDirs) {
    let text = JUMPS.lock().text();
    for dir in dirs.in_service() {
        // A power cut is when clocks go wrong.
        let noted = fs::write_atomic(&dir.path().join(FILE_NAME), text.as_bytes(), Durability::Machine);
        if let Err(error) = noted {
            debug!(%error, "the time is not noted");
        }
    }
}

/// What time it is at least, where the clock says `now_ms`.
pub fn believed(now_ms: i64) -> i64 {
    JUMPS.lock().believed(now_ms)
}

/// By how much the clock is ahead of the API server's; 0 where that is little, or not known.
pub fn lead_ms() -> i64 {
    JUMPS.lock().lead_ms()
}

/// What the clock said when the broker had still `age_ms` to run until `now_ms`.
pub(crate) fn before(now_ms: i64, age_ms: i64) -> i64 {
    JUMPS.lock().before(now_ms, age_ms)
}
