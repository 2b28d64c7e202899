/** The field for a token, and the sign-in with it. */
import { useState } from "preact/hooks";
import { signIn } from "../data/session";
import { messages } from "../i18n";
import { hasCode } from "../lib/api";
import { Input } from "./fields";
import { Field, FormDialog } from "./form-dialog";

export function TokenField({ value, onValue }: { value: string; onValue: (value: string) => void }) {
    return (
        <Field label={messages.value.session.token}>
            <Input type="password" required autofocus autocomplete="current-password" value={value} onValue={onValue} />
        </Field>
    );
}

/** People copy a token with the spaces around it, or with the rest of its header. */
export async function submitToken(typed: string) {
    const t = messages.value.session;
    const candidate = typed.trim().replace(/^Bearer\s+/i, "");
    if (!/^[\w.~+/=-]+$/.test(candidate)) throw new Error(t.malformed);
    await signIn(candidate).catch((error: Error) => {
        if (hasCode(error, "missing-grant")) throw new Error(t.mayNotView);
        if (!hasCode(error, "unauthenticated")) throw error;
        // The token of an identity provider has dots. The server names the claim that is wrong.
        throw new Error(candidate.includes(".") ? `${t.refused} (${error.message})` : t.refused);
    });
}

/** For a user whom a proxy has signed in to the admin API, but not to the ingress. */
export function SignInDialog({ onClose }: { onClose: () => void }) {
    const t = messages.value.session;
    const [typed, setTyped] = useState("");
    return (
        <FormDialog title={t.title} action={t.signIn} onClose={onClose} onSubmit={() => submitToken(typed)}>
            <TokenField value={typed} onValue={setTyped} />
        </FormDialog>
    );
}
