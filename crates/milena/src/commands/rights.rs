//! `milena acls`

use clap::Subcommand;
use milena_admin::{Cluster, Operation, Pattern, ResourceKind, Right, RightFilter};

use crate::{
    Done,
    args::{Leave, Output},
    input::confirm,
    output::{Cell, Out, Style, Table, count},
};

pub const EXAMPLES: &str = "\
Examples:
  milena acls                                        list all ACLs
  milena acls --principal User:alice
  milena acls --resource topic/orders                list the ACLs that apply to a topic
  milena acls allow User:alice read,describe topic/orders
  milena acls allow User:alice read 'group/billing-*'
  milena acls deny 'User:*' delete 'topic/*'
  milena acls remove User:alice all topic/orders

A resource is topic/NAME, group/NAME, transactional-id/NAME or cluster. A name that ends in * is a
prefix pattern.";

#[derive(Debug, clap::Args)]
#[command(subcommand_negates_reqs = true, subcommand_precedence_over_arg = true)]
pub struct Args {
    /// List only the ACLs of this principal, such as User:alice
    #[arg(long, alias = "user", value_name = "PRINCIPAL", value_parser = principal)]
    principal: Option<String>,
    /// List only the ACLs that apply to this resource, such as topic/orders
    #[arg(long, alias = "on", value_name = "RESOURCE", value_parser = target)]
    resource: Option<Target>,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Add ACLs that allow operations
    Allow(Named),
    /// Add ACLs that deny operations, overriding any that allow them
    Deny(Named),
    /// Remove allow and deny ACLs
    Remove {
        #[command(flatten)]
        named: Named,
        #[command(flatten)]
        leave: Leave,
    },
}

#[derive(Debug, clap::Args)]
struct Named {
    /// Principal, such as User:alice. User:* matches every user
    #[arg(value_parser = principal)]
    principal: String,
    /// Comma-separated operations: read, write, describe, create, delete, alter, all, …
    #[arg(value_delimiter = ',', value_parser = operation, required = true, num_args = 1)]
    operations: Vec<Operation>,
    /// Resource: topic/NAME, group/NAME, transactional-id/NAME or cluster
    #[arg(value_name = "RESOURCE", value_parser = target)]
    of: Target,
    /// Client host that the ACL applies to [default: any]
    #[arg(long, default_value = "*", hide_default_value = true)]
    host: String,
}

/// The resource pattern of an ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Target {
    kind: ResourceKind,
    pattern: Pattern,
    name: String,
}

fn principal(text: &str) -> Result<String, String> {
    match text.split_once(':') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.to_owned()),
        _ => Err("expected a principal such as User:alice".to_owned()),
    }
}

fn operation(text: &str) -> Result<Operation, String> {
    let wrong = || {
        let names: Vec<&str> = Operation::ALL.iter().map(|operation| operation.name()).collect();
        format!("expected one of {}", names.join(", "))
    };
    let named = |operation: &Operation| operation.name().eq_ignore_ascii_case(text);
    Operation::ALL.iter().copied().find(named).ok_or_else(wrong)
}

fn target(text: &str) -> Result<Target, String> {
    if text == "cluster" {
        let name = "kafka-cluster".to_owned();
        return Ok(Target { kind: ResourceKind::Cluster, pattern: Pattern::Literal, name });
    }
    let wrong = || "expected topic/NAME, group/NAME, transactional-id/NAME or cluster".to_owned();
    let (kind, name) = text.split_once('/').ok_or_else(wrong)?;
    let kind = ResourceKind::ALL.iter().copied().find(|known| known.name() == kind).ok_or_else(wrong)?;
    let (pattern, name) = match name.strip_suffix('*') {
        // Kafka stores the wildcard for all names as the literal name `*`.
        Some("") | None => (Pattern::Literal, name),
        Some(prefix) => (Pattern::Prefixed, prefix),
    };
    if name.is_empty() { Err(wrong()) } else { Ok(Target { kind, pattern, name: name.to_owned() }) }
}

impl Named {
    fn rights(&self, allowed: bool) -> Vec<Right> {
        let right = |operation: &Operation| Right {
            principal: self.principal.clone(),
            kind: self.of.kind,
            pattern: self.of.pattern,
            name: self.of.name.clone(),
            operation: *operation,
            allowed,
            host: self.host.clone(),
        };
        self.operations.iter().map(right).collect()
    }
}

pub async fn run(args: Args, cluster: &Cluster, out: &mut Out) -> Done {
    match args.action {
        None => {
            let (kind, name) = args.resource.map(|target| (target.kind, target.name)).unzip();
            let rights = cluster.rights(&RightFilter { principal: args.principal, kind, name }).await?;
            if rights.is_empty() && matches!(out.format(), Output::Table | Output::Wide) {
                eprintln!("No ACLs found.");
                return Ok(());
            }
            Ok(out.show(&rights, describe, |rights, _| table(rights))?)
        }
        Some(Action::Allow(named)) => add(&named.rights(true), cluster, out).await,
        Some(Action::Deny(named)) => add(&named.rights(false), cluster, out).await,
        Some(Action::Remove { named, leave }) => {
            let of_them = RightFilter { principal: Some(named.principal.clone()), ..RightFilter::default() };
            let mut rights = cluster.rights(&of_them).await?;
            let all = named.operations.contains(&Operation::All);
            rights.retain(|right| {
                right.kind == named.of.kind
                    && right.pattern == named.of.pattern
                    && right.name == named.of.name
                    && right.host == named.host
                    && (all || named.operations.contains(&right.operation))
            });
            if rights.is_empty() {
                eprintln!("No matching ACLs found.");
                return Ok(());
            }
            out.table(&table(&rights))?;
            out.flush()?;
            confirm(leave.yes, &format!("Remove {}?", count(rights.len(), "ACL")))?;
            cluster.remove_rights(&rights).await?;
            Ok(out.say("removed")?)
        }
    }
}

async fn add(rights: &[Right], cluster: &Cluster, out: &mut Out) -> Done {
    cluster.add_rights(rights).await?;
    for right in rights {
        out.say(&describe(right))?;
    }
    Ok(())
}

fn describe(right: &Right) -> String {
    let may = if right.allowed { "may" } else { "may not" };
    format!("{} {may} {} {}", right.principal, right.operation.name(), on(right))
}

fn on(right: &Right) -> String {
    let star = if right.pattern == Pattern::Prefixed { "*" } else { "" };
    match right.kind {
        ResourceKind::Cluster => "cluster".to_owned(),
        kind => format!("{}/{}{star}", kind.name(), right.name),
    }
}

fn table(rights: &[Right]) -> Table {
    let mut table = Table::new(&["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "HOST"]);
    for right in rights {
        table.row([
            right.principal.as_str().into(),
            if right.allowed { "allow".into() } else { Cell::styled("deny", Style::Bad) },
            right.operation.name().into(),
            on(right).into(),
            right.host.as_str().into(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_resources_operations_and_principals() {
        let told = |text: &str| target(text).map(|target| (target.kind, target.pattern, target.name));
        assert_eq!(told("topic/a"), Ok((ResourceKind::Topic, Pattern::Literal, "a".to_owned())));
        assert_eq!(told("topic/*"), Ok((ResourceKind::Topic, Pattern::Literal, "*".to_owned())));
        assert_eq!(told("group/a-*"), Ok((ResourceKind::Group, Pattern::Prefixed, "a-".to_owned())));
        for text in ["topic", "topic/", "queue/a", ""] {
            assert!(told(text).is_err(), "{text}");
        }
        assert!(operation("fly").unwrap_err().contains("describe-configs"));
        assert!(principal("alice").is_err());
    }
}
