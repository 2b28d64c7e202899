/** Recognizes the IDs of invocations and deployments. Keys of users can begin like them, so the whole form counts. */
const id = /\b(?:inv_1[A-Za-z\d]{33}|dp_1[A-Za-z\d]{22})\b/;

/** The first ID in a text, such as a line of a log. */
export const findId = (text: string): string | undefined => id.exec(text)?.[0];

/** The page of an ID. Null for any other text. */
export function pageOf(text: string): "invocations" | "deployments" | null {
    if (findId(text) !== text) return null;
    return text.startsWith("inv_") ? "invocations" : "deployments";
}
