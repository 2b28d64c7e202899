/**
 * Keeps the text of users from changing the page around it.
 *
 * Keys, names and errors can contain line breaks, reverse the direction of writing, or fill many screens. Any text can
 * contain them, so [`guardTexts`] treats the text of all elements, and no component has to remember it.
 */
import { Fragment, type VNode, options } from "preact";
import { useEffect } from "preact/hooks";

/** Controls, marks of direction, and spaces without a width. Joiners remain, because emoji and some scripts need them. */
export const invisible = /[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\u2060\ufeff]/gu;
const whitespace: Record<string, string> = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

const maxName = 120;
const maxHeading = 160;
const maxText = 1000;
/** Their text is a name, or a few words with a name. */
const namingElements = ["h1", "h2", "a"];

export const codeOf = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;

/** Cuts out the middle of a long text. Keys often differ only at their end. */
export function shorten(text: string, max = maxName): string {
    if (text.length <= max) return text;
    const tail = Math.floor(max / 4);
    // Half of a surrogate pair is not a character.
    return `${text.slice(0, max - tail - 1)}…${text.slice(-tail)}`.replace(/\p{Surrogate}/gu, "");
}

/** Makes the spaces at the ends of a key visible, also between the slashes of a target. */
export const markSpaces = (key: string): string =>
    key.replace(/(?<=^|\/) +| +(?=\/|$)/g, (spaces) => "␣".repeat(spaces.length));

/** One line of limited length, with invisible characters written as in JSON. */
export function toLine(text: string, max = maxName): string {
    return shorten(text, max).replace(invisible, (character) => whitespace[character] ?? codeOf(character));
}

/** The whole text with its line breaks and tabs. Other invisible characters are written as in JSON. */
export function toLines(text: string): string {
    return text.replace(invisible, (character) => (character in whitespace ? character : codeOf(character)));
}

/** Names the tab of the browser, as soon as the name is known. */
export function useTitle(name: string | undefined) {
    useEffect(() => {
        if (name) document.title = `${toLine(name)} · Abide`;
    }, [name]);
}

/**
 * Applies [`toLine`] to the text, the title and the label of each element that is created from now on.
 *
 * `pre` and the class `lines` get [`toLines`] instead. The class `verbatim` is for text that the user is typing.
 */
export function guardTexts() {
    const next = options.vnode;
    options.vnode = (vnode) => {
        if (typeof vnode.type === "string" || vnode.type === Fragment) guard(vnode);
        next?.(vnode);
    };
}

function guard({ type, props }: VNode) {
    const values = props as Record<string, unknown>;
    for (const name of ["title", "aria-label"]) {
        if (typeof values[name] === "string") values[name] = toLine(values[name], maxText);
    }
    if (values.children === undefined) return;
    const classes = typeof values.class === "string" ? values.class : "";
    if (type === "pre" || /\b(lines|verbatim)\b/.test(classes)) {
        // Preact would put a nested list into a fragment, whose text is one line.
        const children = [values.children].flat(2);
        values.children = classes.includes("verbatim") ? children : mapTexts(children, toLines);
    } else {
        const max = namingElements.includes(type as string) ? maxHeading : maxText;
        values.children = mapTexts(values.children, (text) => toLine(text, max));
    }
}

function mapTexts(children: unknown, convert: (text: string) => string): unknown {
    if (typeof children === "string") return convert(children);
    return Array.isArray(children) ? children.map((child) => mapTexts(child, convert)) : children;
}
