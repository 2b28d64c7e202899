/**
 * Splits a response `{"rows":[…]}` into its rows while it arrives.
 *
 * A query may return more than a browser can hold. With this, the reader can stop after enough rows, which
 * ends the query in the server. Start at [`RowSplitter.add`].
 */
const enum Char {
    Quote = 34,
    Backslash = 92,
    OpenList = 91,
    CloseList = 93,
    Open = 123,
    Close = 125,
}

/** The response is an object (1) with a list (2) of rows. */
const rowDepth = 2;

export class RowSplitter {
    /** The JSON of each complete row. */
    readonly rows: string[] = [];
    private text = "";
    private at = 0;
    private start = 0;
    private depth = 0;
    private inString = false;
    private isOver = false;

    add(piece: string) {
        this.text += piece;
        for (; this.at < this.text.length; this.at++) {
            const char = this.text.charCodeAt(this.at);
            if (this.inString) {
                if (char === Char.Backslash) this.at += 1;
                else if (char === Char.Quote) this.inString = false;
            } else if (char === Char.Quote) this.inString = true;
            else if (char === Char.Open || char === Char.OpenList) this.open();
            else if (char === Char.Close || char === Char.CloseList) this.close();
        }
        // What is before the current row is not needed any more.
        if (this.isOver) return;
        const done = this.depth > rowDepth ? this.start : this.text.length;
        this.text = this.text.slice(done);
        this.at -= done;
        this.start = 0;
    }

    private open() {
        if (this.depth === rowDepth) this.start = this.at;
        this.depth += 1;
    }

    private close() {
        this.depth -= 1;
        if (this.isOver) return;
        if (this.depth === rowDepth) this.rows.push(this.text.slice(this.start, this.at + 1));
        if (this.depth >= rowDepth) return;
        this.isOver = true;
        this.start = this.at + 1;
    }

    /** Why the rows are incomplete, if the query failed after the first ones. Call it at the end. */
    error(): string | null {
        const rest = this.text.slice(this.start).replace(/^\s*,/, "");
        return this.isOver ? ((JSON.parse(`{${rest}`) as { error?: string }).error ?? null) : "incomplete response";
    }
}
