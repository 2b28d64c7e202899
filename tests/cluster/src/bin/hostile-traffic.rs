//! Sends hostile traffic to three nodes that serve ordinary clients. Start it with `scripts/hostile-traffic`.

use std::process::ExitCode;
use std::time::Duration;

use abide_test_cluster::hostile::{Attack, Settings, Trial};
use clap::Parser;

/// Sends hostile traffic to three nodes that serve ordinary clients.
#[derive(Parser)]
struct Arguments {
    /// Minutes of attacks.
    #[arg(long, default_value_t = 1.0)]
    minutes: f64,
    /// Seed of the first attack [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// CPU cores that all processes together may use on average.
    #[arg(long, default_value_t = 1.0)]
    cores: f64,
    /// Memory that a node may use.
    #[arg(long, default_value_t = 700)]
    memory_mib: u64,
    /// Seconds for which slow clients keep their connections.
    #[arg(long, default_value_t = 20.0)]
    patience: f64,
    /// Use only this attack.
    #[arg(long, value_parser = attack)]
    only: Option<Attack>,
}

fn attack(name: &str) -> Result<Attack, String> {
    let found = Attack::ALL.into_iter().find(|attack| attack.name() == name);
    found.ok_or_else(|| format!("use {}", Attack::ALL.map(Attack::name).join(", ")))
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();

    let settings = Settings {
        length: Duration::from_secs_f64(arguments.minutes * 60.0),
        seed: arguments.seed.unwrap_or(rand::random::<u32>().into()),
        cores: arguments.cores,
        memory_mib: arguments.memory_mib,
        patience: Duration::from_secs_f64(arguments.patience),
        attacks: arguments.only.map_or(Attack::ALL.to_vec(), |attack| vec![attack]),
    };
    println!("the first attack has the seed {}", settings.seed);
    match Trial::start().await.attack(&settings).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("hostile-traffic: {problem}");
            ExitCode::FAILURE
        }
    }
}
