/** Icons, drawn on a grid of 16 px with a stroke of 1.5. */
const paths = {
    overview: "M2.5 2.5h4.5v5H2.5zM9 2.5h4.5v3H9zM9 8h4.5v5.5H9zM2.5 10H7v3.5H2.5z",
    invocations: "M2.5 4h6M4.5 8h7M7.5 12h6",
    workflows: "M2.5 2.5h4v4h-4zM9.5 9.5h4v4h-4zM4.5 6.5v3a2 2 0 0 0 2 2h3",
    objects: "M3.5 7.5h9v6h-9zM5.5 7.5V5a2.5 2.5 0 0 1 5 0v2.5",
    services: "M8 2 13.5 5v6L8 14 2.5 11V5zM2.5 5 8 8l5.5-3M8 8v6",
    deployments: "M8 10V2.5M5 5.5l3-3 3 3M2.5 9.5v4h11v-4",
    cluster:
        "M8 5.5v2.5M8 8 4.5 10.5M8 8l3.5 2.5M8 5.5a1.5 1.5 0 1 0 0-3 1.5 1.5 0 0 0 0 3M3.5 13.5a1.5 1.5 0 1 0 0-3 1.5 1.5 0 0 0 0 3M12.5 13.5a1.5 1.5 0 1 0 0-3 1.5 1.5 0 0 0 0 3",
    sql: "M2.5 3h11v10h-11zM5 6.5 6.5 8 5 9.5M8.5 9.5H11",
    search: "M7 11.5a4.5 4.5 0 1 0 0-9 4.5 4.5 0 0 0 0 9M10.5 10.5l3 3",
    copy: "M5.5 5.5h8v8h-8zM10.5 5.5v-3h-8v8h3",
    check: "M3 8.5 6.5 12 13 4.5",
    close: "M4 4l8 8M12 4l-8 8",
    right: "M6 3.5 10.5 8 6 12.5",
    down: "M3.5 6 8 10.5 12.5 6",
    more: "M3.5 8h.01M8 8h.01M12.5 8h.01",
    warning: "M8 2.5 14 13H2zM8 6.5v3M8 11.3v.01",
    info: "M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12M8 7.5V11M8 5.2v.01",
    sun: "M8 10.5a2.5 2.5 0 1 0 0-5 2.5 2.5 0 0 0 0 5M8 1.5v1M8 13.5v1M1.5 8h1M13.5 8h1M3.4 3.4l.7.7M11.9 11.9l.7.7M3.4 12.6l.7-.7M11.9 4.1l.7-.7",
    moon: "M13.5 9.5A6 6 0 0 1 6.5 2.5a6 6 0 1 0 7 7",
    system: "M2 3h12v8H2zM5.5 13.5h5M8 11v2.5",
    refresh: "M13 8a5 5 0 1 1-1.5-3.6M13 2v3h-3",
    download: "M8 2.5V10M5 7l3 3 3-3M2.5 13.5h11",
    external: "M6.5 3.5h-4v10h10v-4M9 2.5h4.5V7M13 3 7.5 8.5",
    play: "M5 3v10l8-5z",
    pause: "M5.5 3.5v9M10.5 3.5v9",
    stop: "M4 4h8v8H4z",
    trash: "M3 4.5h10M6.5 4.5v-2h3v2M4.5 4.5l.5 9h6l.5-9",
    restart: "M3 8a5 5 0 1 0 1.5-3.6M3 2v3h3",
    clock: "M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12M8 4.5V8l2.5 1.5",
    call: "M3 4v3.5a2 2 0 0 0 2 2h8M10 6.5l3 3-3 3",
    state: "M8 6c3 0 5-.8 5-1.8S11 2.5 8 2.5 3 3.2 3 4.2 5 6 8 6M3 4.2v7.6c0 1 2 1.7 5 1.7s5-.7 5-1.7V4.2M3 8c0 1 2 1.8 5 1.8S13 9 13 8",
    run: "M9 1.5 3.5 9H8l-1 5.5L12.5 7H8z",
    signal: "M8 9.2v.01M5.5 10.5a3.5 3.5 0 0 1 0-5M10.5 5.5a3.5 3.5 0 0 1 0 5M3.5 12.5a6.4 6.4 0 0 1 0-9M12.5 3.5a6.4 6.4 0 0 1 0 9",
    input: "M2.5 8H10M7 5l3 3-3 3M9 2.5h4.5v11H9",
    output: "M6 8h7.5M10.5 5l3 3-3 3M7 2.5H2.5v11H7",
    filter: "M2.5 4h11M4.5 8h7M6.5 12h3",
    keyboard: "M1.5 4h13v8h-13zM4 6.5h.01M6.5 6.5h.01M9 6.5h.01M11.5 6.5h.01M5 9.5h6",
    language: "M2 4h7M5.5 2.5V4M7.5 4c-.5 2.5-2.5 4.5-5 5.5M4 6c1 1.5 2.5 2.7 4 3.3M8.5 13.5l2.8-7 2.8 7M9.5 11.2h3.6",
} as const;

export type IconName = keyof typeof paths;

/** Decorative: the text beside it, or the label of its button, says what it means. */
export function Icon({ name, size = 16 }: { name: IconName; size?: number }) {
    return (
        <svg width={size} height={size} viewBox="0 0 16 16" fill="none" stroke="currentColor" aria-hidden="true">
            <path
                d={paths[name]}
                stroke-width={name === "more" ? 2.2 : 1.5}
                stroke-linecap="round"
                stroke-linejoin="round"
            />
        </svg>
    );
}
