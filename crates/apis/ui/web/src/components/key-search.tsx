/** The search for keys by their beginning and their scope, which are part of the address. */
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { KeyFilter } from "../data/state";
import { messages } from "../i18n";
import { query, setQuery } from "../lib/router";
import { Button } from "./basics";
import { Input } from "./fields";

export const keyFilter = (): KeyFilter => ({
    start: query.value.get("key") ?? "",
    scope: query.value.get("scope") ?? "",
});

interface KeySearchProps {
    /** The user has submitted the same search again. */
    onRepeat: () => void;
    /** Further buttons. */
    actions?: (typed: KeyFilter) => ComponentChildren;
}

export function KeySearch({ onRepeat, actions }: KeySearchProps) {
    const { state: t, limits } = messages.value;
    const { start, scope } = keyFilter();
    const [typed, setTyped] = useState({ start, scope });
    useEffect(() => setTyped({ start, scope }), [start, scope]);
    const search = (event: Event) => {
        event.preventDefault();
        if (typed.start === start && typed.scope === scope) onRepeat();
        else setQuery({ key: typed.start, scope: typed.scope });
    };
    return (
        <form class="key-search" onSubmit={search}>
            <Input
                aria-label={t.searchKeys}
                placeholder={t.searchKeys}
                value={typed.start}
                onValue={(start) => setTyped({ ...typed, start })}
            />
            <Input
                aria-label={limits.scope}
                placeholder={limits.scope}
                value={typed.scope}
                onValue={(scope) => setTyped({ ...typed, scope: scope.trim() })}
            />
            <Button type="submit">{t.search}</Button>
            {actions?.(typed)}
        </form>
    );
}
