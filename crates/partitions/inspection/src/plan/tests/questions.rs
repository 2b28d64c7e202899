//! The shapes of trees, their questions, and what each answer repeats.

use super::{facts_of, id_of, plan_of, terms_of};
use crate::plan::choices::after_repair;
use crate::plan::question::ask;
use crate::plan::{Choice, Question, Reason, StepCount};

const SAGA: &str = "run:x ok:x run:y fail:y run:r ok:r throw";

fn question_of(tree: &str) -> Question {
    let facts = facts_of(tree);
    let plan = plan_of(tree, &[]);
    ask(&facts, &plan, &after_repair(id_of("a"), &plan), &facts.root.stored, &terms_of(&[]))
}

/// A call has the name `/`.
fn names(steps: &[StepCount]) -> String {
    let name =
        |StepCount { name, count }: &StepCount| if *count == 1 { name.clone() } else { format!("{count}×{name}") };
    Vec::from_iter(steps.iter().map(name)).join(" ")
}

/// The steps about which the question asks, and each choice with the finished steps that it repeats.
fn asked(tree: &str) -> String {
    let question = question_of(tree);
    let member = |id: abide_types::InvocationId| char::from(id.uuid()[0]);
    let answers = question.answers.iter().map(|answer| {
        let choice = match answer.choice {
            Choice::StartOver(id) => format!("start {} over", member(id)),
            Choice::FromStep(id, step) => format!("{} from {step}", member(id)),
            Choice::RepairCallee(id) => format!("repair {}", member(id)),
            other => format!("{other:?}").to_lowercase(),
        };
        if answer.repeated.is_empty() { choice } else { format!("{choice} ({})", names(&answer.repeated)) }
    });
    format!("{}? {}", names(&question.undone), Vec::from_iter(answers).join(", "))
}

#[test]
fn a_handler_that_went_on_is_asked_about_its_earlier_steps() {
    for (journal, question) in [
        (SAGA, "x? continue (r), start a over (x r), dismiss"),
        ("run:x ok:x run:y fail:y run:r fail:r throw", "x? continue, start a over (x), dismiss"),
        ("set:k run:y fail:y set:k throw", "set k? continue (set k), start a over (2×set k), dismiss"),
        ("send:b run:y fail:y cancel:b throw", "/? continue (cancel /), start a over (/ cancel /), dismiss"),
        ("run:x ok:x run:y sleep:t ok:t run:r ok:r throw DIFFERS:9", "x? continue, start a over (x r), dismiss"),
        // The failed step may have taken effect.
        ("run:y fail:y run:r ok:r throw", "y? continue (r), start a over (r), dismiss"),
    ] {
        assert_eq!(asked(&format!("a = {journal}")), question, "{journal}");
    }
}

#[test]
fn other_doubts_ask_whether_the_work_is_wanted() {
    for (tree, question) in [
        ("a = get run:x fail:x throw OBJECT NEWER", "? continue, start a over, dismiss"),
        ("a = run:x ok:x run:y fail:y sleep:t ok:t throw", "? continue, start a over (x), dismiss"),
        ("a = run:x ok:x run:y fail:y throw DOWN", "? repair, continue, start a over (x), dismiss"),
        ("s = call:a fail:a run:r ok:r return; a = run:x fail:x throw", "? continue, start a over, dismiss"),
        ("a = run:x ok:x run:y ok:y throw DIFFERS:3", "? a from 3 (y), start a over (x y), dismiss"),
        ("a = promise:p fail:p throw WORKFLOW", "? start a over, dismiss"),
        ("a = run:1 fail:1 run:2 ok:2 throw", "? start a over (2), dismiss"),
        ("a = call:b fail:b call:c ok:c throw; b = run:x fail:x throw", "? repair b, start a over (/), dismiss"),
        ("a = call:b fail:b throw", "? a from 1, dismiss"),
        ("a = return", "? "),
    ] {
        assert_eq!(asked(tree), question, "{tree}");
    }
}

#[test]
fn a_tree_can_start_over_at_each_level_whose_steps_may_be_undone() {
    for (caller, question) in [
        ("call:b fail:b throw", "x? continue (r), start b over (x r), dismiss"),
        ("run:f ok:f call:b fail:b throw", "f x? continue (r), start b over (x r), start a over (f x r), dismiss"),
        (
            "run:f ok:f call:b fail:b run:m ok:m throw",
            "f x? continue (m r), start a over (f m x r), start b over (x r), dismiss",
        ),
    ] {
        assert_eq!(asked(&format!("a = {caller}; b = {SAGA}")), question, "{caller}");
    }
}

#[test]
fn parallel_callees_start_over_together_only_if_they_are_alike() {
    let tree = |second: &str| format!("a = call:b call:c fail:b fail:c throw; b = {SAGA}; c = {second} TWIN");
    assert_eq!(asked(&tree(SAGA)), "2×x? continue (2×r), start b over (2×x 2×r), dismiss");
    assert_eq!(
        asked(&tree("run:x ok:x run:y fail:y run:m ok:m throw")),
        "2×x? continue (r m), start b over (x r), start c over (x m), dismiss"
    );
    let answers = question_of(&tree("run:x ok:x run:y fail:y run:m ok:m throw")).answers;
    assert_eq!([names(&answers[1].reaction), names(&answers[2].reaction)], ["r", "m"]);
}

#[test]
fn starting_over_counts_a_callee_that_has_succeeded_since() {
    let tree = "a = run:x ok:x call:b fail:b run:r ok:r throw; b = return SUCCESSOR";
    assert_eq!(asked(tree), "x /? continue (r), start a over (x r /), dismiss");
}

#[test]
fn a_failure_in_own_code_asks_whether_all_steps_can_run_twice() {
    let question = question_of("a = run:x ok:x run:y ok:y run:m ok:m throw");
    assert_eq!(names(&question.repeated), "x y m");
    assert_eq!(names(&question.stories[0].before.finished), "x y m");
    assert_eq!(question_of(&format!("a = {SAGA}")).repeated, []);
}

#[test]
fn the_failures_that_a_loop_has_passed_over_are_named_and_counted() {
    let tree =
        |first: &str| format!("a = call:b fail:b call:c fail:c run:m ok:m throw; b = {first}; c = run:y fail:y throw");
    let failed = question_of(&tree("run:x ok:x run:y fail:y throw"));
    assert_eq!(names(&failed.answers[0].kept_failures), "/");
    assert_eq!(names(&failed.answers[1].repeated), "m x");
    assert_eq!(names(&question_of(&tree("return SUCCESSOR")).answers[1].repeated), "m /");
}

#[test]
fn each_finished_step_of_a_long_loop_is_counted() {
    let step = |name| format!("run:{name} {}:{name} ", if name == 'b' { "fail" } else { "ok" });
    let question = question_of(&format!("a = {}throw", ('a'..='z').map(step).collect::<String>()));
    let repeated = question.answers.iter().map(|answer| answer.repeated.iter().map(|step| step.count).sum::<u64>());
    assert_eq!(Vec::from_iter(repeated), [24, 25, 0]);
}

#[test]
fn trees_that_may_need_other_answers_have_other_shapes() {
    let trees = [
        format!("a = {SAGA}"),
        format!("a = {SAGA} DISMISSED"),
        format!("a = {SAGA} DOWN"),
        format!("a = {SAGA} LATE"),
        format!("a = {SAGA} TWIN"),
        format!("a = {SAGA} OBJECT NEWER"),
        format!("a = {SAGA} OBJECT NEWER:GETTER"),
        format!("s = send:a run:m ok:m throw; a = {SAGA}"),
        format!("s = send:a run:r ok:r throw; a = {SAGA}"),
        "a = run:x ok:x run:y fail:y run:m ok:m throw".to_owned(),
        "a = run:x ok:x run:y fail:y run:r fail:r throw".to_owned(),
        "a = run:x ok:x run:y fail:y run:r throw".to_owned(),
        "a = run:r ok:r run:y fail:y run:x ok:x throw".to_owned(),
        "a = run:x ok:x run:y fail:y run:refund-1 ok:refund-1 throw".to_owned(),
        "a = run:x ok:x run:y fail:y run:mark-2 ok:mark-2 throw".to_owned(),
        format!("a = call:b fail:b throw; b = {SAGA}"),
        "a = call:b fail:b throw; b = run:x ok:x run:y fail:y run:m ok:m throw".to_owned(),
        "a = call:b fail:b run:r ok:r throw; b = run:x fail:x throw".to_owned(),
        "a = call:b fail:b run:r ok:r throw; b = return SUCCESSOR".to_owned(),
    ];
    let mut known = std::collections::BTreeMap::new();
    for tree in &trees {
        assert_eq!(known.insert(plan_of(tree, &[]).shape.to_string(), tree), None, "{tree}");
    }
}

#[test]
fn a_shape_ignores_numbers_the_order_of_results_and_accepted_doubts() {
    let shape = |journal: &str, accepted: &[Reason]| plan_of(&format!("a = {journal}"), accepted).shape;
    let first = shape("run:x-17 run:z ok:x-17 ok:z run:y fail:y run:r ok:r throw", &[]);
    assert_eq!(shape("run:x-18 run:z ok:z ok:x-18 run:y fail:y run:r ok:r throw", &[Reason::WentOn]), first);
}

#[test]
fn a_one_way_refund_has_run_only_if_its_result_shows_that() {
    let told = |tree: &str| {
        let question = question_of(tree);
        let after = &question.stories[0].after;
        (question.shape, [&after.finished, &after.failed, &after.expired].map(|steps| names(steps)))
    };
    // The sender has failed too, or has succeeded and is not part of the tree.
    for (tree, index) in [
        ("a = run:x ok:x run:y fail:y send:b throw", 5),
        ("a = run:y fail:y throw; s = call:a fail:a send:b return", 4),
    ] {
        let [ran, failed, expired] = ["", "LOST", "GONE"].map(|word| match word {
            "" => told(tree),
            word => told(&format!("{tree} {word}:{index}")),
        });
        assert_eq!([&ran.1, &failed.1, &expired.1], [&["/", "", ""], &["", "/", ""], &["", "", "/"]], "{tree}");
        assert!(ran.0 != failed.0 && ran.0 != expired.0 && failed.0 != expired.0, "{tree}");
    }
}

#[test]
fn starting_over_names_only_the_steps_that_were_attempted() {
    for (tree, attempted) in [
        ("a = get throw OBJECT NEWER", ""),
        ("a = get run:x fail:x throw OBJECT NEWER", "x"),
        ("a = run:f ok:f call:b fail:b run:r ok:r throw; b = run:y fail:y throw", "y"),
    ] {
        let question = question_of(tree);
        let start_over = question.answers.iter().find(|answer| matches!(answer.choice, Choice::StartOver(_)));
        assert_eq!(names(&start_over.unwrap().attempted), attempted, "{tree}");
    }
}
