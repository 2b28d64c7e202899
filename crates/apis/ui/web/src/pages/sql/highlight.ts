/** Splits SQL into parts with a colour. */
export interface Token {
    text: string;
    /** Empty for plain text. */
    kind: "" | "keyword" | "string" | "literal" | "comment" | "name";
}

const keywords = new Set(
    `all and any as asc between by case cast cross desc describe distinct else end escape except exists explain false first
    from full group having ilike in inner intersect interval is join last left like limit natural not null nulls offset on or
    order outer over partition right select show similar tables then true union using values when where with`.split(
        /\s+/,
    ),
);

const parts =
    /(--[^\n]*|\/\*[\s\S]*?(?:\*\/|$))|('(?:[^']|'')*'?)|("[^"]*"?)|(\b\d+(?:\.\d+)?\b)|([a-z_]\w*)|[^'"\w/-]+|./gi;

export function highlight(sql: string): Token[] {
    return [...sql.matchAll(parts)].map(([text, comment, string, name, number, word]) => {
        if (comment) return { text, kind: "comment" };
        if (string) return { text, kind: "string" };
        if (name) return { text, kind: "name" };
        if (number) return { text, kind: "literal" };
        return { text, kind: word && keywords.has(word.toLowerCase()) ? "keyword" : "" };
    });
}
