/** The kind of a step in the chosen language. */
import type { Step } from "../../data/journal";
import { messages } from "../../i18n";

export function kindOf(step: Step): string {
    const kinds: Record<string, string> = messages.value.invocation.kinds;
    return kinds[step.kind] ?? step.kind;
}
