/** Opens whatever an id or a name stands for. Pasting an id and pressing Enter is enough. */
import { useEffect, useRef, useState } from "preact/hooks";
import { Input } from "../components/fields";
import { Icon, type IconName } from "../components/icon";
import { shownStatus } from "../data/invocations";
import { findNewest } from "../data/search";
import { useServices } from "../data/services";
import { messages } from "../i18n";
import { recent } from "../lib/preferences";
import { useResource } from "../lib/resource";
import { navigate, to } from "../lib/router";

interface Choice {
    icon: IconName;
    text: string;
    hint: string;
    href: string;
}

/** What a text may stand for, the most likely first. */
function choicesFor(input: string, services: string[] | undefined, matches: Choice[]): Choice[] {
    const t = messages.value.find;
    const text = input.trim();
    if (!text) {
        return recent.value.slice(0, 5).map(({ id, target }) => ({
            icon: "clock",
            text: target,
            hint: `…${id.slice(-6)}`,
            href: to(["invocations", id]),
        }));
    }
    const invocation = /inv_\w+/.exec(text)?.[0];
    if (invocation)
        return [
            { icon: "invocations", text: invocation, hint: t.openInvocation, href: to(["invocations", invocation]) },
        ];
    const deployment = /dp_\w+/.exec(text)?.[0];
    if (deployment)
        return [
            { icon: "deployments", text: deployment, hint: t.openDeployment, href: to(["deployments", deployment]) },
        ];
    const slash = text.indexOf("/");
    const service = slash < 0 ? text : text.slice(0, slash);
    const key = slash < 0 ? "" : text.slice(slash + 1);
    if (key && (services?.includes(service) ?? true)) {
        return [
            { icon: "state", text, hint: t.openState, href: to(["state", service, key]) },
            { icon: "invocations", text, hint: t.byService, href: to(["invocations"], { service, key }) },
            ...matches,
        ];
    }
    const named = (services ?? [])
        .filter((name) => name.toLowerCase().includes(text.replace(/\/$/, "").toLowerCase()))
        .slice(0, 4)
        .flatMap((name): Choice[] => [
            { icon: "invocations", text: name, hint: t.byService, href: to(["invocations"], { service: name }) },
            { icon: "services", text: name, hint: t.openService, href: to(["services", name]) },
        ]);
    // Matches arrive later, and come last so that Enter does not depend on their timing.
    return [...named, { icon: "search", text, hint: t.byName, href: to(["invocations"], { q: text }) }, ...matches];
}

const shownMatches = 5;
/** Milliseconds to wait for the next key. */
const typingPause = 200;

/** The newest invocations that have a text as their key, idempotency key or label. */
function useMatches(text: string): Choice[] {
    const [name, setName] = useState("");
    useEffect(() => {
        const timer = setTimeout(() => setName(/(inv|dp)_\w/.test(text) ? "" : text), typingPause);
        return () => clearTimeout(timer);
    }, [text]);
    // The list of all matches shows errors.
    const { data } = useResource(name && name === text ? `matches:${name}` : null, (signal) =>
        findNewest({ name }, shownMatches, { signal, timeout: 3000 }),
    );
    return (data?.rows ?? []).map((row) => ({
        icon: "invocations",
        text: row.scope ? `${row.target} (${row.scope})` : row.target,
        hint: messages.value.status[shownStatus(row)],
        href: to(["invocations", row.id]),
    }));
}

export function FindBox() {
    const [text, setText] = useState("");
    const [open, setOpen] = useState(false);
    const [at, setAt] = useState(0);
    const input = useRef<HTMLInputElement>(null);
    const services = useServices().data?.map((service) => service.name);
    const matches = useMatches(open ? text.trim() : "");
    const t = messages.value.find;
    const choices = open ? choicesFor(text, services, matches) : [];
    const selected = Math.min(at, choices.length - 1);
    const choose = (choice: Choice | undefined) => {
        if (!choice) return;
        setText("");
        setOpen(false);
        input.current?.blur();
        navigate(choice.href);
    };
    const onKeyDown = (event: KeyboardEvent) => {
        if (event.key === "ArrowDown") setAt(Math.min(selected + 1, choices.length - 1));
        else if (event.key === "ArrowUp") setAt(Math.max(selected - 1, 0));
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
                    setAt(0);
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
                        onPoint={() => setAt(index)}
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
        <div id={id} role="option" aria-selected={isSelected} onPointerDown={press} onPointerEnter={onPoint}>
            <Icon name={choice.icon} />
            <span class="truncate">{choice.text}</span>
            <span class="hint">{choice.hint}</span>
        </div>
    );
}
