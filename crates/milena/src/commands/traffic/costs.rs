//! The replication traffic and monthly cost of each topic.

use milena_admin::costs::{Prices, SMALL_BATCH_ADVICE, TopicCost};

use crate::{
    CommandResult,
    output::{Cell, Out, Table, bytes, escape},
};

#[derive(Debug, clap::Args)]
pub(crate) struct PriceArgs {
    /// Price of 1 GiB between zones [default: the broker config milena.price.cross.zone]
    #[arg(long, value_name = "PRICE", value_parser = parse_price)]
    cross_zone_price: Option<f64>,
    /// Price of 1,000 PUT requests [default: the broker config milena.price.bucket.put]
    #[arg(long, value_name = "PRICE", value_parser = parse_price)]
    put_price: Option<f64>,
    /// Price of 1,000 GET requests [default: the broker config milena.price.bucket.get]
    #[arg(long, value_name = "PRICE", value_parser = parse_price)]
    get_price: Option<f64>,
}

impl PriceArgs {
    pub(crate) fn or(&self, defaults: Prices) -> Prices {
        Prices {
            cross_zone: self.cross_zone_price.unwrap_or(defaults.cross_zone),
            put: self.put_price.unwrap_or(defaults.put),
            get: self.get_price.unwrap_or(defaults.get),
        }
    }
}

fn parse_price(text: &str) -> Result<f64, &'static str> {
    let price = text.trim().trim_start_matches('$').parse().ok();
    price
        .filter(|price| (0.0..=1e6).contains(price))
        .ok_or("expected a price from 0 to 1000000, such as 0.02")
}

pub(crate) fn table(costs: &[TopicCost]) -> Table {
    let mut table = Table::new(&[
        "TOPIC",
        "TRANSPORT",
        ">REPLICATION",
        ">CROSS-ZONE",
        ">VIA-BUCKET",
        ">COST-DIRECT",
        ">COST-OBJECT-STORAGE",
    ]);
    for cost in costs {
        let names = [cost.topic.as_str(), cost.transport].map(Cell::from);
        let total = cost.replicated.total().saturating_add(cost.through_bucket);
        let sizes = [total, cost.replicated.across_zones, cost.through_bucket].map(|size| Some(bytes(size)));
        let prices = [Some(cost.monthly_cost_direct), cost.monthly_cost_object_storage];
        let prices = prices.map(|price| price.map(|price| format!("{price:.2}")));
        table.row(names.into_iter().chain(sizes.into_iter().chain(prices).map(Cell::maybe)));
    }
    table
}

/// Prints the prices, and names the producers whose batches are too small.
pub(crate) fn explain(
    costs: &[TopicCost],
    Prices { cross_zone, put, get }: Prices,
    out: &mut Out,
) -> CommandResult {
    out.message(&format!(
        "Estimated cost per month, at {cross_zone} per GiB between zones, {put} per 1,000 PUTs and {get} per 1,000 GETs."
    ))?;
    for cost in costs {
        for (application, average) in &cost.small_batches {
            let (application, topic, average) = (escape::line(application), &cost.topic, bytes(*average));
            out.message(&format!(
                "Batches too small for object-storage: {application} to {topic}, {average} on average."
            ))?;
        }
    }
    if costs.iter().any(|cost| !cost.small_batches.is_empty()) {
        out.message(SMALL_BATCH_ADVICE)?;
    }
    Ok(())
}
