/**
 * Which steps determined how long an invocation took.
 *
 * From the end backwards: the step that ended last held up the result. What it waited for is the step that
 * ended last before it began, and so on. Shortening any other step would not have made the run faster.
 */
import type { Row, StepRow } from "./rows";

/** Keys of the rows on the path. Within a called invocation, its own steps are followed. */
export function criticalPath(rows: readonly Row[], end: number): Set<string> {
    const found = new Set<string>();
    const follow = (from: number, depth: number, end: number) => {
        let at = end;
        for (const { row, index } of stepsAt(rows, from, depth).sort(
            (a, b) => (b.row.step.end ?? 0) - (a.row.step.end ?? 0),
        )) {
            const { begin, end, isAbandoned } = row.step;
            if (end === null || isAbandoned || end === begin || end > at) continue;
            found.add(row.key);
            follow(index + 1, depth + 1, end);
            at = begin;
        }
    };
    follow(0, 0, end);
    return found;
}

/** The steps of one invocation, which end where the depth decreases. */
function stepsAt(rows: readonly Row[], from: number, depth: number): { row: StepRow; index: number }[] {
    const found: { row: StepRow; index: number }[] = [];
    for (let index = from; index < rows.length; index++) {
        const row = rows[index];
        if (!row || row.depth < depth) break;
        if (row.kind === "step" && row.depth === depth) found.push({ row, index });
    }
    return found;
}

/** The step that took most of the time. */
export function longestStep(rows: readonly Row[], path: ReadonlySet<string>): StepRow | null {
    const length = ({ step }: StepRow) => (step.end ?? step.begin) - step.begin;
    const steps = rows.filter((row): row is StepRow => row.kind === "step" && row.depth === 0 && path.has(row.key));
    return steps.reduce<StepRow | null>(
        (longest, row) => (longest && length(longest) >= length(row) ? longest : row),
        null,
    );
}
