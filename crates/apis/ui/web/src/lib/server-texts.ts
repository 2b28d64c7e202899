/**
 * Reads the texts that have no code: stored failures, and the messages of the SQL engine. No other module decides by the
 * wording of a message.
 */

/** Splits `[500 Internal] message\nstack trace`. */
export function splitFailure(text: string): { code: string | null; message: string; stack: string | null } {
    const [, code = null, rest = text] = /^\[([^\]]*)\] ([\s\S]*)$/.exec(text) ?? [];
    const end = rest.indexOf("\n");
    return end < 0
        ? { code, message: rest, stack: null }
        : { code, message: rest.slice(0, end), stack: rest.slice(end + 1) };
}

/** How an invocation with this stored failure has ended. */
export function endingOf(failure: string): "killed" | "cancelled" | "failed" {
    if (/^\[409[^\]]*\] killed/i.test(failure)) return "killed";
    return /^\[409[^\]]*\] cancel+ed/i.test(failure) ? "cancelled" : "failed";
}

/** The condition for the rows of `sys_invocation` that were cancelled or killed. */
export const interruptedInSql = "(lower(completion_failure) in ('[409] killed', '[409] canceled', '[409] cancelled'))";

const beforeRestart = "before the restart: ";

/** The failure with which a workflow had ended before its restart. Null if the event is about a failed attempt. */
export function failureBeforeRestart(eventMessage: string): string | null {
    return eventMessage.startsWith(beforeRestart) ? eventMessage.slice(beforeRestart.length) : null;
}

interface QueryError {
    message: string;
    /** Where the parser has stopped, from 1. */
    place?: { line: number; column: number };
    /** The column, table or function that does not exist. */
    unknown?: string;
}

export function parseQueryError(text: string): QueryError {
    const parser = /ParserError\("(.*)"\)/s.exec(text)?.[1]?.replaceAll('\\"', '"');
    const message = (parser ?? text).replace(/^Datafusion error: /, "");
    const at = / at Line: (\d+), Column: (\d+)/.exec(message);
    if (at) return { message: message.replace(at[0], ""), place: { line: Number(at[1]), column: Number(at[2]) } };
    const name = /No field named "?([\w.]+\w)|table '(?:\w+\.)*(\w+)' not found|function '(\w+)'/i.exec(message);
    return { message, unknown: name?.[1] ?? name?.[2] ?? name?.[3] };
}
