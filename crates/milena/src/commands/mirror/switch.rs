//! `milena mirror cutover` and `milena mirror failback`

use std::time::{Duration, Instant};

use milena_admin::{Cluster, Mirror, MirrorSwitch, units};
use milena_reasons::Reason;
use tokio::time::sleep;

use super::{
    NO_MIRRORS,
    describe::{show_missing, topics_not_listed},
    find, names, seconds, table,
};
use crate::{
    CommandError, CommandResult,
    input::confirm,
    output::{Out, count, escape},
};

/// Interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time to wait before printing progress, so that a fast cutover or failback prints none.
const PROGRESS_DELAY: Duration = Duration::from_secs(1);
/// Minimum interval between progress messages with the same reason. The numbers in a message keep changing,
/// so every poll would otherwise print a line.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the mirror. Optional if there is only one
    #[arg(value_name = "MIRROR")]
    name: Option<String>,
    /// How long to wait. The operation continues in the cluster after the timeout
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = |text: &str| units::parse_duration(text).ok_or("expected a duration such as 30s or 10m"))]
    timeout: i64,
}

pub(crate) async fn run(
    args: &Args,
    order: MirrorSwitch,
    yes: bool,
    cluster: &Cluster,
    out: &mut Out,
) -> CommandResult {
    let mut mirror = match find(args.name.as_deref(), cluster).await?.as_slice() {
        [only] => only.clone(),
        [] => return Err(CommandError::new(NO_MIRRORS)),
        several => {
            return Err(CommandError::new_with_advice(
                format!("there are several mirrors: {}", names(several)),
                "Pass the name of the mirror to switch.",
            ));
        }
    };
    let was_so = mirror.has_done(order);
    if !was_so {
        match order {
            MirrorSwitch::CutWithoutSource => confirm(yes, &confirmation_prompt(&mirror))?,
            MirrorSwitch::Back if mirror.serving == "Here" && !mirror.keep_source_in_step => {
                let error = format!(
                    "cannot fail back mirror {}: its source lacks the records written here since the cutover",
                    mirror.name
                );
                return Err(CommandError::new_with_advice(
                    error,
                    "Failback requires keepSourceInStep: true in the KafkaMirror.",
                ));
            }
            _ => {}
        }
        cluster.switch_mirror(&mirror.name, order).await?;
        mirror = wait(mirror, order, args.timeout, cluster).await?;
    }
    if !out.writes_tables() {
        return Ok(out.show(&[mirror], |mirror| mirror.name.clone(), table)?);
    }
    let place = if order == MirrorSwitch::Back { "by its source" } else { "here" };
    out.message(&format!(
        "mirror/{} is served {place}{}",
        mirror.name,
        if was_so { " already" } else { "" }
    ))?;
    show_missing(&mirror, out)
}

/// Returns the confirmation prompt for a cutover with `--without-source`. It lists the records that may be
/// lost.
fn confirmation_prompt(mirror: &Mirror) -> String {
    let mut lines =
        vec![format!("Without the source {}, these records may be lost permanently:", mirror.source)];
    lines.extend(mirror.topics.iter().map(|topic| {
        let (known, time) = (count(topic.records_behind, "record"), seconds(topic.seconds_behind));
        format!("  {}: {known}, plus any that the source accepted in the last {time}", topic.name)
    }));
    lines.extend(
        topics_not_listed(mirror).map(|more| format!("  and {more}, with no more lag than those above")),
    );
    if mirror.topics.is_empty() {
        lines.push("  all records, because the mirror reports no topics".to_owned());
    }
    lines.push(format!("Cut over {} anyway?", mirror.name));
    lines.join("\n")
}

/// Waits until the cutover or failback completes, and prints what blocks it.
async fn wait(
    mut mirror: Mirror,
    order: MirrorSwitch,
    timeout_ms: i64,
    cluster: &Cluster,
) -> Result<Mirror, CommandError> {
    let (begin, timeout) = (Instant::now(), Duration::from_millis(timeout_ms.unsigned_abs()));
    let wanted = if order == MirrorSwitch::Back { "Source" } else { "Here" };
    let (mut reported, mut was_wanted): (Option<(String, String, Instant)>, bool) = (None, false);
    loop {
        // Keep polling after an error, because a broker restart does not cancel the operation.
        let (reason, message) = match cluster.mirrors().await {
            Ok(all) => {
                let found = all.into_iter().find(|one| one.name == mirror.name);
                mirror =
                    found.ok_or_else(|| CommandError::new(format!("mirror {} was deleted", mirror.name)))?;
                if mirror.has_done(order) {
                    return Ok(mirror);
                }
                if was_wanted && mirror.wanted != wanted {
                    let error = format!("spec.serving was changed to {} during the operation", mirror.wanted);
                    return Err(CommandError::new_with_advice(
                        error,
                        "If the KafkaMirror is managed in a file or in Git, change spec.serving there.",
                    ));
                }
                was_wanted |= mirror.wanted == wanted;
                match mirror.ready().filter(|_| mirror.is_current) {
                    Some(ready) => (ready.reason.clone(), ready.message.clone()),
                    None => {
                        ("NotSeenYet".to_owned(), "the operator has not processed the change yet".to_owned())
                    }
                }
            }
            Err(error) => (Reason::NoAnswer.to_string(), error.to_string()),
        };
        if begin.elapsed() >= timeout {
            return Err(CommandError::new_with_advice(
                format!("timed out waiting for mirror {}: {message} ({reason})", mirror.name),
                advice(&mirror, order),
            ));
        }
        let is_new = reported.as_ref().is_none_or(|(before, text, at)| {
            *before != reason || *text != message && at.elapsed() >= REPEAT_INTERVAL
        });
        if is_new && begin.elapsed() >= PROGRESS_DELAY {
            eprintln!("{}", escape::line(&format!("Waiting: {message} ({reason})")));
            if reported.is_none() {
                eprintln!("{}", escape::lines(&advice(&mirror, order)));
            }
            reported = Some((reason, message, Instant::now()));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn advice(mirror: &Mirror, order: MirrorSwitch) -> String {
    let name = &mirror.name;
    match order {
        MirrorSwitch::Cut => format!(
            "The cutover continues even if this command exits. To cancel it, run `milena mirror failback {name}`. \
             If the source is permanently lost, use --without-source."
        ),
        MirrorSwitch::CutWithoutSource => "The cutover continues even if this command exits.".to_owned(),
        MirrorSwitch::Back => {
            format!(
                "The failback continues even if this command exits. To cancel it, run `milena mirror cutover {name}`."
            )
        }
    }
}
