/**
 * A list in the page's own scroll area that draws only the visible rows.
 *
 * Rows have a common height. Rows that `isTall` names are measured, such as an opened one.
 */
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

interface VirtualListProps<Item> {
    items: readonly Item[];
    keyOf: (item: Item) => string;
    height: number;
    isTall?: (item: Item) => boolean;
    render: (item: Item, index: number) => ComponentChildren;
    /** Called when the end comes into view. */
    onEnd?: () => void;
    class?: string;
    role?: "rowgroup" | "list";
}

/**
 * Pixels that are drawn beyond the visible ones, so that fast scrolling shows no gaps. After a jump they follow a moment
 * later, because the visible rows alone are drawn in a third of the time.
 */
const margin = 600;

export function VirtualList<Item>(props: VirtualListProps<Item>) {
    const { items, keyOf, height, isTall, render, onEnd, role } = props;
    const root = useRef<HTMLDivElement>(null);
    // Asks for more once for each length, however often the list is drawn meanwhile.
    const end = useRef({ call: onEnd, length: -1 });
    end.current.call = onEnd;
    const { measured, observer } = useHeights();
    const [range, setRange] = useState<[number, number]>([0, 40]);

    // offsets[i] is where row i begins.
    const offsets = useMemo(() => {
        const offsets = new Float64Array(items.length + 1);
        items.forEach((item, index) => {
            const own = isTall?.(item) ? (measured.get(keyOf(item)) ?? height) : height;
            offsets[index + 1] = (offsets[index] ?? 0) + own;
        });
        return offsets;
    }, [items, measured, isTall, height]);
    const total = offsets[items.length] ?? 0;

    useLayoutEffect(() => {
        let later: ReturnType<typeof setTimeout> | undefined;
        const update = () => {
            const top = -(root.current?.getBoundingClientRect().top ?? 0);
            const bottom = top + innerHeight;
            setRange((range) => {
                const isJump = rowAt(offsets, top) >= range[1] || rowAt(offsets, bottom) < range[0];
                clearTimeout(later);
                if (isJump) later = setTimeout(update);
                const beyond = isJump ? 0 : margin;
                const first = rowAt(offsets, top - beyond);
                const last = rowAt(offsets, bottom + beyond) + 1;
                return range[0] === first && range[1] === last ? range : [first, last];
            });
            if (bottom + margin < total || end.current.length === items.length || !end.current.call) return;
            end.current.length = items.length;
            end.current.call();
        };
        update();
        addEventListener("scroll", update, { passive: true });
        addEventListener("resize", update);
        return () => {
            clearTimeout(later);
            removeEventListener("scroll", update);
            removeEventListener("resize", update);
        };
    }, [offsets, onEnd !== undefined]);

    const first = Math.min(range[0], items.length);
    const last = Math.min(range[1], items.length);
    const before = offsets[first] ?? 0;
    const after = total - (offsets[last] ?? 0);
    return (
        <div
            ref={root}
            class={props.class}
            role={role}
            style={{ paddingTop: `${before}px`, paddingBottom: `${after}px` }}
        >
            {items.slice(first, last).map((item, index) => {
                const key = keyOf(item);
                if (!isTall?.(item)) return render(item, first + index);
                return (
                    <Measured key={key} id={key} observer={observer}>
                        {render(item, first + index)}
                    </Measured>
                );
            })}
        </div>
    );
}

/** Heights of tall rows by key, kept up to date. Each change makes a new map. */
function useHeights() {
    const [measured, setMeasured] = useState<ReadonlyMap<string, number>>(new Map());
    const observer = useMemo(
        () =>
            new ResizeObserver((changes) => {
                const rows = changes.map(({ target }) => target as HTMLElement).filter((row) => row.isConnected);
                const heights = rows.map((row) => [row.dataset.key ?? "", row.offsetHeight] as const);
                setMeasured((measured) => new Map([...measured, ...heights]));
            }),
        [],
    );
    useEffect(() => () => observer.disconnect(), []);
    return { measured, observer };
}

function Measured({ id, observer, children }: { id: string; observer: ResizeObserver; children: ComponentChildren }) {
    const element = useRef<HTMLDivElement>(null);
    useLayoutEffect(() => {
        const target = element.current;
        if (!target) return;
        observer.observe(target);
        return () => observer.unobserve(target);
    }, [observer]);
    return (
        <div ref={element} data-key={id} role="presentation">
            {children}
        </div>
    );
}

/** The row at a distance from the top, by binary search. */
export function rowAt(offsets: Float64Array, distance: number): number {
    let low = 0;
    let high = offsets.length - 1;
    while (low < high) {
        const middle = (low + high + 1) >> 1;
        if ((offsets[middle] ?? 0) <= distance) low = middle;
        else high = middle - 1;
    }
    return low;
}
