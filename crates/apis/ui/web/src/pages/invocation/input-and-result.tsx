/** The input of an invocation, and its result once it has succeeded. A failure has its own note. */
import { PayloadView } from "../../components/payload";
import type { Invocation } from "../../data/invocations";
import { type Part, type Step, loadPayload } from "../../data/journal";
import { messages } from "../../i18n";

export function InputAndResult({ invocation, steps }: { invocation: Invocation; steps: Step[] }) {
    const t = messages.value.invocation;
    const { id, journal_size: size = 0, completion_result: result } = invocation;
    // The journal is not loaded yet, or not retained.
    if (steps[0]?.kind !== "Input") return null;
    // The end of a long journal is not loaded. After a repair, the loaded steps can still end with the failure.
    const output = steps.findLast(({ kind, failed }) => kind === "Output" && !failed)?.index ?? size - 1;
    const view = (title: string, label: string, index: number, part: Part) => (
        <PayloadView
            id={`${id}/${index}/${part}`}
            title={title}
            file={`${id}-${part}`}
            label={label}
            load={(signal) => loadPayload(id, { index, resultIndex: null, failed: false }, part, signal)}
        />
    );
    return (
        <div class="payloads own">
            {view(t.input, t.ownInput, 0, "input")}
            {result === "success" && view(t.result, t.ownResult, output, "output")}
        </div>
    );
}
