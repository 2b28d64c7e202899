/** Opens whatever an id or a name stands for. Pasting an id and pressing Enter is enough. */
import { useEffect, useRef, useState } from "preact/hooks";
import { Input } from "../components/fields";
import { Icon, type IconName } from "../components/icon";
import { shownStatus } from "../data/invocations";
import { findNewest } from "../data/search";
import { type Service, useServices } from "../data/services";
import { messages } from "../i18n";
import { findId, pageOf } from "../lib/ids";
import { recent } from "../lib/preferences";
import { useResource } from "../lib/resource";
import { navigate, to } from "../lib/router";

interface Choice {
    icon: IconName;
    text: string;
    hint: string;
    href: string;
}

/** The invocations that have a name. */
interface Found {
    name: string;
    matches: Choice[];
}

const nothingFor = (text: string): Found => ({ name: text.trim(), matches: [] });

/** What a text may stand for, the most likely first. */
function choicesFor({ name: text, matches }: Found, services: Service[]): Choice[] {
    const t = messages.value.find;
    if (!text) {
        return recent.value.slice(0, 5).map(({ id, target }) => ({
            icon: "clock",
            text: target,
            hint: `…${id.slice(-6)}`,
            href: to(["invocations", id]),
        }));
    }
    const search: Choice = { icon: "search", text, hint: t.byName, href: to(["invocations"], { q: text }) };
    const guesses = guessesFor(text, services);
    // A key can look like anything else. The search also finds the calls of an object by its path.
    const isName = matches.some((match) => !match.text.startsWith(`${text}/`));
    return isName ? [search, ...matches, ...guesses] : [...guesses, search, ...matches];
}

/** The invocation, deployment, object or services that a text may name. */
function guessesFor(text: string, services: Service[]): Choice[] {
    const t = messages.value.find;
    const id = findId(text);
    const page = id && pageOf(id);
    if (page) {
        const hint = page === "invocations" ? t.openInvocation : t.openDeployment;
        return [{ icon: page, text: id, hint, href: to([page, id]) }];
    }
    const slash = text.indexOf("/");
    const service = slash < 0 ? text : text.slice(0, slash);
    const key = slash < 0 ? "" : text.slice(slash + 1);
    if (key && services.some(({ name, ty }) => name === service && ty !== "Service")) {
        return [
            { icon: "state", text, hint: t.openState, href: to(["state", service, key]) },
            { icon: "invocations", text, hint: t.byService, href: to(["invocations"], { service, key }) },
        ];
    }
    return services
        .map(({ name }) => name)
        .filter((name) => name.toLowerCase().includes(text.replace(/\/$/, "").toLowerCase()))
        .slice(0, 4)
        .flatMap((name): Choice[] => [
            { icon: "invocations", text: name, hint: t.byService, href: to(["invocations"], { service: name }) },
            { icon: "services", text: name, hint: t.openService, href: to(["services", name]) },
        ]);
}

const shownMatches = 5;
/** Milliseconds to wait for the next key. */
const typingPause = 200;

/** The newest invocations that have a text as their key, idempotency key or label. */
async function findMatches(name: string, signal?: AbortSignal): Promise<Choice[]> {
    if (name === "" || pageOf(name)) return [];
    const { rows } = await findNewest({ name }, shownMatches, { signal, timeout: 3000 });
    return rows.map((row) => ({
        icon: "invocations",
        text: row.scope ? `${row.target} (${row.scope})` : row.target,
        hint: messages.value.status[shownStatus(row)],
        href: to(["invocations", row.id]),
    }));
}

/** Spaces around a text are usually left from copying it, but can be a part of a key. */
async function find(text: string, signal?: AbortSignal): Promise<Found> {
    for (const name of new Set([text, text.trim()])) {
        const matches = await findMatches(name, signal);
        if (matches.length > 0) return { name, matches };
    }
    return nothingFor(text);
}

/** Undefined until they are known. The list of all matches shows errors. */
function useFound(text: string): Found | undefined {
    const [name, setName] = useState("");
    useEffect(() => {
        const timer = setTimeout(() => setName(text), typingPause);
        return () => clearTimeout(timer);
    }, [text]);
    return useResource(name === text ? `matches:${name}` : null, (signal) => find(name, signal)).data;
}

export function FindBox() {
    const [text, setText] = useState("");
    const [open, setOpen] = useState(false);
    // The address of the choice to which the user has moved. Matches can arrive above it.
    const [chosen, setChosen] = useState<string | null>(null);
    const input = useRef<HTMLInputElement>(null);
    const services = useServices().data ?? [];
    const found = useFound(open ? text : "");
    const t = messages.value.find;
    const choices = open ? choicesFor(found ?? nothingFor(text), services) : [];
    const selected = Math.max(
        choices.findIndex(({ href }) => href === chosen),
        0,
    );
    const move = (by: number) => setChosen(choices[selected + by]?.href ?? chosen);
    const choose = (choice: Choice | undefined) => {
        if (!choice) return;
        setText("");
        setChosen(null);
        setOpen(false);
        input.current?.blur();
        navigate(choice.href);
    };
    /** Waits for the matches, so that the result does not depend on their timing. */
    const chooseLikeliest = async () => {
        const known = found ?? (await find(text).catch(() => nothingFor(text)));
        choose(choicesFor(known, services)[0]);
    };
    const onKeyDown = (event: KeyboardEvent) => {
        if (event.key === "ArrowDown") move(1);
        else if (event.key === "ArrowUp") move(-1);
        else if (event.key === "Enter" && chosen === null) chooseLikeliest();
        else if (event.key === "Enter") choose(choices[selected]);
        else if (event.key === "Escape") input.current?.blur();
        else return;
        event.preventDefault();
    };
    return (
        <div class="find" role="search">
            <Icon name="search" />
            <Input
                id="find"
                ref={input}
                role="combobox"
                aria-label={t.label}
                aria-expanded={choices.length > 0}
                aria-controls="found"
                aria-activedescendant={choices.length > 0 ? `found-${selected}` : undefined}
                autocomplete="off"
                spellcheck={false}
                placeholder={t.placeholder}
                value={text}
                onValue={(value) => {
                    setText(value);
                    setChosen(null);
                }}
                onFocus={() => setOpen(true)}
                onBlur={() => setOpen(false)}
                onKeyDown={onKeyDown}
            />
            <kbd aria-hidden="true">/</kbd>
            <div id="found" role="listbox" aria-label={t.label} hidden={choices.length === 0}>
                {choices.map((choice, index) => (
                    <Option
                        key={choice.href}
                        id={`found-${index}`}
                        choice={choice}
                        isSelected={index === selected}
                        onPoint={() => setChosen(choice.href)}
                        onChoose={() => choose(choice)}
                    />
                ))}
            </div>
        </div>
    );
}

interface OptionProps {
    id: string;
    choice: Choice;
    isSelected: boolean;
    onPoint: () => void;
    onChoose: () => void;
}

function Option({ id, choice, isSelected, onPoint, onChoose }: OptionProps) {
    // Before a click is complete, the input would lose the focus and close the list.
    const press = (event: Event) => {
        event.preventDefault();
        onChoose();
    };
    return (
        <div id={id} role="option" aria-selected={isSelected} onPointerDown={press} onPointerMove={onPoint}>
            <Icon name={choice.icon} />
            <span class="truncate">{choice.text}</span>
            <span class="hint">{choice.hint}</span>
        </div>
    );
}
