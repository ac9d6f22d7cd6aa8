//! `milena mirror cut` and `milena mirror back`

use std::time::{Duration, Instant};

use milena_admin::{Cluster, Mirror, MirrorOrder, units};
use tokio::time::sleep;

use super::{
    NO_MIRRORS,
    describe::{show_missing, topics_not_listed},
    find, names, seconds, table,
};
use crate::{
    Done, Stop,
    input::confirm,
    output::{Out, count, escape},
};

/// How often the status is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// What is over by then needs no word of why it is not.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// A reason that stays is told again after so long, for its numbers change.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Which mirror [default: the only one]
    #[arg(value_name = "MIRROR")]
    name: Option<String>,
    /// How long to wait; what was asked for stays asked for afterwards
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = |text: &str| units::parse_duration(text).ok_or("a time such as 30s or 10m is expected"))]
    timeout: i64,
}

pub async fn run(args: &Args, order: MirrorOrder, yes: bool, cluster: &Cluster, out: &mut Out) -> Done {
    let mut mirror = match find(args.name.as_deref(), cluster).await?.as_slice() {
        [only] => only.clone(),
        [] => return Err(Stop::because(NO_MIRRORS)),
        several => {
            return Err(Stop::advise(format!("there are several mirrors: {}", names(several)), "Say which."));
        }
    };
    let was_so = mirror.has_done(order);
    if !was_so {
        match order {
            MirrorOrder::CutWithoutSource => confirm(yes, &question(&mirror))?,
            MirrorOrder::Back if mirror.serving == "Here" && !mirror.keep_source_in_step => {
                let error =
                    format!("the source of {} lacks what was written here since the cut", mirror.name);
                return Err(Stop::advise(
                    error,
                    "The way back takes keepSourceInStep: true in the KafkaMirror.",
                ));
            }
            _ => {}
        }
        cluster.order_mirror(&mirror.name, order).await?;
        mirror = wait(mirror, order, args.timeout, cluster).await?;
    }
    if !out.writes_tables() {
        return Ok(out.show(&[mirror], |mirror| mirror.name.clone(), table)?);
    }
    let place = if order == MirrorOrder::Back { "by its source" } else { "here" };
    out.say(&format!("mirror/{} is served {place}{}", mirror.name, if was_so { " already" } else { "" }))?;
    show_missing(&mirror, out)
}

/// Names the records that may be missing, as far as that is known before the cut.
fn question(mirror: &Mirror) -> String {
    let mut lines =
        vec![format!("Without the source {} these records may be missing for good:", mirror.source)];
    lines.extend(mirror.topics.iter().map(|topic| {
        let (known, time) = (count(topic.records_behind, "record"), seconds(topic.seconds_behind));
        format!("  {}: {known}, and whatever else the source took in the last {time}", topic.name)
    }));
    lines.extend(topics_not_listed(mirror).map(|more| format!("  and no more than that of {more}")));
    if mirror.topics.is_empty() {
        lines.push("  all of them: no topic of the mirror is known".to_owned());
    }
    lines.push(format!("Cut {} all the same?", mirror.name));
    lines.join("\n")
}

/// Waits until the order is carried out, and tells what holds it up.
async fn wait(
    mut mirror: Mirror,
    order: MirrorOrder,
    timeout_ms: i64,
    cluster: &Cluster,
) -> Result<Mirror, Stop> {
    let (begin, timeout) = (Instant::now(), Duration::from_millis(timeout_ms.unsigned_abs()));
    let wanted = if order == MirrorOrder::Back { "Source" } else { "Here" };
    let (mut told, mut was_wanted): (Option<(String, String, Instant)>, bool) = (None, false);
    loop {
        // Brokers that restart meanwhile do not end the order.
        let (reason, message) = match cluster.mirrors().await {
            Ok(all) => {
                let found = all.into_iter().find(|one| one.name == mirror.name);
                mirror =
                    found.ok_or_else(|| Stop::because(format!("the mirror {} was deleted", mirror.name)))?;
                if mirror.has_done(order) {
                    return Ok(mirror);
                }
                if was_wanted && mirror.wanted != wanted {
                    let error = format!("somebody has set serving: {} meanwhile", mirror.wanted);
                    return Err(Stop::advise(
                        error,
                        "Where a file or Git has the KafkaMirror, change spec.serving there.",
                    ));
                }
                was_wanted |= mirror.wanted == wanted;
                match mirror.ready().filter(|_| mirror.is_current) {
                    Some(ready) => (ready.reason.clone(), ready.message.clone()),
                    None => ("NotSeenYet".to_owned(), "the operator has not acted on it yet".to_owned()),
                }
            }
            Err(error) => ("NoAnswer".to_owned(), error.to_string()),
        };
        if begin.elapsed() >= timeout {
            return Err(Stop::advise(
                format!("{} is not there yet: {message} ({reason})", mirror.name),
                advice(&mirror, order),
            ));
        }
        let is_new = told.as_ref().is_none_or(|(before, text, at)| {
            *before != reason || *text != message && at.elapsed() >= REPEAT_INTERVAL
        });
        if is_new && begin.elapsed() >= QUIET_TIME {
            eprintln!("{}", escape::line(&format!("Waiting: {message} ({reason})")));
            if told.is_none() {
                eprintln!("{}", escape::lines(&advice(&mirror, order)));
            }
            told = Some((reason, message, Instant::now()));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn advice(mirror: &Mirror, order: MirrorOrder) -> String {
    let name = &mirror.name;
    match order {
        MirrorOrder::Cut => format!(
            "The cut goes on without this command. `milena mirror back {name}` calls it off; if the source is lost for good, \
             --without-source cuts all the same."
        ),
        MirrorOrder::CutWithoutSource => "The cut goes on without this command.".to_owned(),
        MirrorOrder::Back => {
            format!("The way back goes on without this command. `milena mirror cut {name}` calls it off.")
        }
    }
}
