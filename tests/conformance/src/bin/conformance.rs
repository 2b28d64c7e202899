//! Runs all cases in all languages and settings, and prints the results as a table. Exits with 1 if a case failed.

use std::process::ExitCode;

use abide_conformance::{Language, Report, Selection, Setting, cases, run};
use clap::{Parser, ValueEnum as _};

/// Tests services written with every official SDK, in every setting of the cluster.
#[derive(Parser)]
struct Arguments {
    /// Test these SDKs.
    #[arg(long, value_delimiter = ',', default_values_t = Language::value_variants().to_vec())]
    languages: Vec<Language>,
    /// Use these settings.
    #[arg(long, value_delimiter = ',', default_values_t = Setting::value_variants().to_vec())]
    settings: Vec<Setting>,
    /// Run the cases whose name contains one of these texts [default: all].
    #[arg(long, value_delimiter = ',')]
    cases: Vec<String>,
    /// List the languages, settings and cases.
    #[arg(long)]
    list: bool,
}

fn list(title: &str, names: impl IntoIterator<Item: std::fmt::Display>) {
    println!("{title}:");
    names.into_iter().for_each(|name| println!("  {name}"));
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.list {
        list("languages", Language::value_variants());
        list("settings", Setting::value_variants());
        list("cases", cases::all().iter().map(|case| case.name));
        return ExitCode::SUCCESS;
    }
    let mut report = Report::default();
    for language in &arguments.languages {
        for setting in &arguments.settings {
            // In its own task, so that a cluster that does not start fails only this setting.
            let language = *language;
            let setting = *setting;
            let names = arguments.cases.clone();
            let selection = Selection { names };
            let world = tokio::spawn(async move { run(language, setting, &selection).await }).await;
            match world {
                Ok(rows) => report.rows.extend(rows.rows),
                Err(error) => report.did_not_start(language, setting, error.to_string()),
            }
        }
    }
    println!("\n{report}");
    if report.failures().next().is_some() {
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
