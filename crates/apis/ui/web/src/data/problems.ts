/** Problems of the cluster in the reader's words: with the names of nodes, and translated if the code is known. */
import { messages } from "../i18n";
import type { Member, Problem } from "./cluster";

/** Writes `node2` for `N3` and for `N3 (node2)`, and starts with a capital letter. */
export function withNames(text: string, members: readonly Pick<Member, "node" | "name">[]): string {
    const named = text.replace(/\b(N\d+)(?: \(([^)]*)\))?/g, (all, id: string, name?: string) => {
        const known = members.find((member) => member.node === id)?.name;
        // The brackets may hold something other than the name.
        return known === undefined ? all : name === undefined || name === known ? known : `${known} (${name})`;
    });
    // A name such as `node2` stays as it is.
    const startsWithName = members.some((member) => named.startsWith(member.name));
    return startsWithName ? named : named.charAt(0).toUpperCase() + named.slice(1);
}

/** `advice` is missing in the history of the cluster. */
export function describeProblem(
    problem: Pick<Problem, "code" | "subjects" | "values" | "message"> & { advice?: string },
    members: readonly Member[],
): { title: string; advice: string } {
    const { code, values = {}, message, advice = "" } = problem;
    const subjects = problem.subjects.map((subject) => withNames(subject, members));
    const [title, translatedAdvice] = messages.value.problems(code, subjects, values) ?? [message, advice];
    // A key such as `N1` must not be replaced by the name of a node.
    const quotesUser = "key" in values || "scope" in values;
    return { title: withNames(title, quotesUser ? [] : members), advice: withNames(translatedAdvice, members) };
}
