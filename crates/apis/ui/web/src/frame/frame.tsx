/** What surrounds every page: navigation, search, state of the cluster, language and theme. */
import { useEffect, useErrorBoundary, useState } from "preact/hooks";
import { Button, Empty, Note } from "../components/basics";
import { Dialog, Dialogs } from "../components/dialog";
import { Icon } from "../components/icon";
import { nameOfThisNode, useRelease } from "../data/cluster";
import { messages } from "../i18n";
import { silentSince } from "../lib/connection";
import { formatTime } from "../lib/format";
import { knownNodes } from "../lib/preferences";
import { Link, externalUrl, navigate, prefix, segments, to } from "../lib/router";
import { findPage, navigation } from "../pages";
import { ClusterState } from "./cluster-state";
import { FindBox } from "./find-box";
import { Account, LanguageMenu, ThemeMenu } from "./menus";

export function Frame() {
    const t = messages.value;
    const [help, setHelp] = useState(false);
    useEffect(() => {
        if (segments.value.length === 0) navigate(to(["overview"]), { replace: true });
        const onKeyDown = (event: KeyboardEvent) => shortcut(event, () => setHelp(true));
        addEventListener("keydown", onKeyDown);
        return () => removeEventListener("keydown", onKeyDown);
    }, []);
    return (
        <>
            <a class="button primary skip" href="#content">
                {t.frame.skip}
            </a>
            <div class="frame">
                <Sidebar onHelp={() => setHelp(true)} />
                <div>
                    <header class="topbar">
                        <FindBox />
                        <span class="push" />
                        <ClusterState />
                        <LanguageMenu />
                        <ThemeMenu />
                        <Account />
                    </header>
                    <ConnectionBar />
                    <main id="content" class="page" tabIndex={-1} style={{ outline: "none" }}>
                        <CurrentPage />
                    </main>
                </div>
            </div>
            {help && <Shortcuts onClose={() => setHelp(false)} />}
            <Dialogs />
        </>
    );
}

function CurrentPage() {
    const found = findPage(segments.value);
    const t = messages.value.frame;
    const title = found ? t.pages[found.page.name] : "Abide";
    useEffect(() => {
        document.title = found ? `${title} · Abide` : "Abide";
    }, [title, segments.value]);
    if (!found) {
        if (segments.value.length === 0) return null;
        return (
            <Empty heading="h1" title={t.notFound} text={t.notFoundText}>
                <Link class="button" to={["overview"]}>
                    {t.toOverview}
                </Link>
            </Empty>
        );
    }
    const { component: Component } = found.page;
    // A new address of the same page starts with new state.
    return (
        <Guarded key={segments.value.join("/")}>
            <Component {...found.parameters} />
        </Guarded>
    );
}

/** Keeps the frame usable when a page fails to render. */
function Guarded({ children }: { children: preact.ComponentChildren }) {
    const [error, reset] = useErrorBoundary((error) => console.error(error));
    if (!error) return <>{children}</>;
    const t = messages.value;
    return (
        <Note
            tone="red"
            action={
                <Button look="small" onClick={reset}>
                    {t.common.retry}
                </Button>
            }
        >
            {t.errors.crashed} {String(error)}
        </Note>
    );
}

function Sidebar({ onHelp }: { onHelp: () => void }) {
    const t = messages.value.frame;
    const current = findPage(segments.value)?.page.name;
    const release = useRelease();
    const highlighted =
        current === "state" || current === "streams" ? "services" : current === "instances" ? "deployments" : current;
    return (
        <nav class="sidebar" aria-label={t.navigation}>
            <Link class="brand" to={["overview"]} aria-label={`Abide ${release}`}>
                <Logo />
                <span>Abide</span>
                <span class="muted release-name">{release}</span>
            </Link>
            {navigation.map(({ name, icon, key }) => (
                <Link
                    key={name}
                    class="nav-link"
                    to={[name]}
                    aria-current={highlighted === name ? "page" : undefined}
                    title={t.pages[name]}
                >
                    <Icon name={icon} />
                    <span>{t.pages[name]}</span>
                    <kbd aria-hidden="true">{key}</kbd>
                </Link>
            ))}
            <button type="button" class="nav-link help" onClick={onHelp} title={t.shortcuts} aria-label={t.shortcuts}>
                <Icon name="keyboard" />
                <span>{t.shortcuts}</span>
                <kbd aria-hidden="true">?</kbd>
            </button>
        </nav>
    );
}

function Logo() {
    return (
        <svg width="20" height="20" viewBox="0 0 32 32" aria-hidden="true">
            <rect width="32" height="32" rx="8" fill="var(--accent-fill)" />
            <path
                d="M9 23 16 8l7 15M11.8 17.5h8.4"
                fill="none"
                stroke="#fff"
                stroke-width="2.6"
                stroke-linecap="round"
                stroke-linejoin="round"
            />
        </svg>
    );
}

/** Says since when the node does not respond, and links to the same page on the others. */
function ConnectionBar() {
    const since = silentSince.value;
    if (since === null) return null;
    const t = messages.value.frame;
    const name = nameOfThisNode();
    const path = location.pathname.slice(prefix.length) + location.search;
    const others = knownNodes.value.flatMap((node) => {
        const url = externalUrl(node.address);
        return url && node.name !== name ? [{ name: node.name, url: url.replace(/\/$/, "") + path }] : [];
    });
    return (
        <div class="connection" role="alert">
            <strong>{t.silent(name || t.thisNode, formatTime(since))}</strong>
            {others.length > 0 && (
                <span>
                    {t.elsewhere}{" "}
                    {others.map(({ name, url }, index) => (
                        <>
                            {index > 0 && " · "}
                            <a class="link" href={url}>
                                {name}
                            </a>
                        </>
                    ))}
                </span>
            )}
        </div>
    );
}

function Shortcuts({ onClose }: { onClose: () => void }) {
    const t = messages.value;
    const keys: [string[], string][] = [
        [["/"], t.keys.find],
        [["1", "–", "7", "w", "o", "l"], t.keys.pages],
        [["↑", "↓"], t.keys.rows],
        [["Esc"], t.keys.close],
        [["?"], t.keys.help],
    ];
    return (
        <Dialog
            title={t.frame.shortcuts}
            onClose={onClose}
            onSubmit={onClose}
            footer={
                <Button type="submit" autofocus>
                    {t.common.close}
                </Button>
            }
        >
            <dl class="keys">
                {keys.map(([names, text]) => (
                    <>
                        <dt>{names.map((name) => (name === "–" ? name : <kbd key={name}>{name}</kbd>))}</dt>
                        <dd>{text}</dd>
                    </>
                ))}
            </dl>
        </Dialog>
    );
}

function shortcut(event: KeyboardEvent, showHelp: () => void) {
    const target = event.target as HTMLElement;
    const typing = target.closest("input, textarea, select, [contenteditable], dialog");
    if (typing || event.metaKey || event.ctrlKey || event.altKey) return;
    const page = navigation.find(({ key }) => key === event.key);
    if (page) navigate(to([page.name]));
    else if (event.key === "/") document.getElementById("find")?.focus();
    else if (event.key === "?") showHelp();
    else return;
    event.preventDefault();
}
