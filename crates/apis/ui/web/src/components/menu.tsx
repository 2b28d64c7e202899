/** A menu of actions, and the arrow keys in lists. */
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Button } from "./basics";
import { Icon, type IconName } from "./icon";

export interface MenuItem {
    label: string;
    icon?: IconName;
    danger?: boolean;
    checked?: boolean;
    onSelect: () => void;
}

interface MenuProps {
    icon: IconName;
    label: string;
    items: MenuItem[];
    /** Whether one of its actions is in progress. */
    busy?: boolean;
    disabled?: boolean;
}

/** A button that opens a list of actions. */
export function Menu({ icon, label, items, busy, disabled }: MenuProps) {
    const [open, setOpen] = useState(false);
    const root = useRef<HTMLDivElement>(null);
    useLayoutEffect(() => {
        const menu = root.current?.querySelector("[role=menu]");
        // On phones, the button may be at the other side.
        if (menu && menu.getBoundingClientRect().left < 0) menu.classList.add("from-start");
    }, [open]);
    useEffect(() => {
        if (!open) return;
        root.current?.querySelector<HTMLElement>("[role^=menuitem]")?.focus();
        const outside = (event: Event) => {
            if (!root.current?.contains(event.target as Node)) setOpen(false);
        };
        addEventListener("pointerdown", outside);
        return () => removeEventListener("pointerdown", outside);
    }, [open]);
    const close = () => {
        setOpen(false);
        root.current?.querySelector("button")?.focus();
    };
    const onKeyDown = (event: KeyboardEvent) => {
        if (!open) return;
        if (event.key === "Escape") close();
        else if (event.key === "Tab") setOpen(false);
        else if (!moveFocus(event, root.current, "[role^=menuitem]")) return;
        event.stopPropagation();
    };
    return (
        <div class="menu" ref={root} onKeyDown={onKeyDown}>
            <Button
                look="quiet"
                icon={icon}
                label={label}
                busy={busy}
                disabled={disabled}
                aria-haspopup="menu"
                aria-expanded={open}
                onClick={() => setOpen(!open)}
            />
            {open && (
                <div role="menu" aria-label={label}>
                    {items.map((item) => (
                        <Item key={item.label} item={item} onClose={close} />
                    ))}
                </div>
            )}
        </div>
    );
}

function Item({ item, onClose }: { item: MenuItem; onClose: () => void }) {
    const select = () => {
        onClose();
        item.onSelect();
    };
    return (
        <button
            type="button"
            role={item.checked === undefined ? "menuitem" : "menuitemradio"}
            aria-checked={item.checked}
            tabIndex={-1}
            class={item.danger ? "danger" : ""}
            onClick={select}
        >
            {item.icon && <Icon name={item.icon} />}
            {item.label}
            {item.checked && (
                <span class="push">
                    <Icon name="check" />
                </span>
            )}
        </button>
    );
}

/** Moves the focus with the arrow keys, Home and End among the elements that match. */
export function moveFocus(event: KeyboardEvent, root: HTMLElement | null, selector: string): boolean {
    const all = [...(root?.querySelectorAll<HTMLElement>(selector) ?? [])];
    const at = all.indexOf(document.activeElement as HTMLElement);
    const next = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: all.length - 1 }[event.key];
    if (next === undefined || all.length === 0) return false;
    event.preventDefault();
    all[Math.min(Math.max(next, 0), all.length - 1)]?.focus();
    return true;
}
