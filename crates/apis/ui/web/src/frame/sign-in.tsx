/** Shows the pages only to a client that the cluster accepts, and asks others for a token. */
import { useEffect, useState } from "preact/hooks";
import { Button, Note, Prose } from "../components/basics";
import { describeError } from "../components/loaded";
import { TokenField, submitToken } from "../components/token-field";
import { session, useSession } from "../data/session";
import { messages } from "../i18n";
import { hasCode } from "../lib/api";
import { isEnding, lastEnding } from "../lib/session";
import { Frame } from "./frame";
import { LanguageMenu } from "./menus";

export function App() {
    const { error, reload } = useSession();
    if (isEnding.value) return null;
    if (session.value) return <Frame />;
    if (!error) return null;
    const needsToken = hasCode(error, "unauthenticated", "missing-grant");
    const retry = (
        <Button look="small" onClick={reload}>
            {messages.value.common.retry}
        </Button>
    );
    return (
        <main class="sign-in">
            <section class="card">
                <header>
                    <h1>{messages.value.session.title}</h1>
                    <span class="push" />
                    <LanguageMenu />
                </header>
                {needsToken ? (
                    <SignInForm />
                ) : (
                    <div class="body">
                        <Note tone="red" action={retry}>
                            {describeError(error)}
                        </Note>
                    </div>
                )}
            </section>
        </main>
    );
}

function SignInForm() {
    const t = messages.value.session;
    const [typed, setTyped] = useState("");
    const [error, setError] = useState<Error | null>(null);
    const [busy, setBusy] = useState(false);
    useEffect(() => {
        document.title = t.title;
    }, [t]);
    const submit = async (event: Event) => {
        event.preventDefault();
        setBusy(true);
        await submitToken(typed).catch(setError);
        setBusy(false);
    };
    return (
        <form class="body stack" onSubmit={submit}>
            {!error && lastEnding.value === "refused" && <Note tone="amber">{t.ended}</Note>}
            {!error && lastEnding.value === "signed-out" && <Note>{t.signedOut}</Note>}
            <TokenField value={typed} onValue={setTyped} />
            {error && <Note tone="red">{describeError(error)}</Note>}
            <Button type="submit" look="primary" busy={busy}>
                {t.signIn}
            </Button>
            <p class="muted">
                <Prose text={t.hint} />
            </p>
        </form>
    );
}
