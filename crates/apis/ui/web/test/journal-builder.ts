/** Builds the rows of a journal, one entry after another. */
export class JournalBuilder {
    entries: object[] = [];
    events: object[] = [];
    completions = 0;
    commands = 0;

    constructor(private time: number) {}

    input() {
        return this.command("Input", {}).wait(8);
    }

    run(name: string, ms: number, result = "Success") {
        return this.openRun(name).wait(ms).complete("Run", this.completions, result).wait(3);
    }

    openRun(name: string) {
        return this.command("Run", { completion_id: ++this.completions, name }, { name });
    }

    sleep(ms: number, isDone = true) {
        this.command("Sleep", { wake_up_time: this.time + ms, completion_id: ++this.completions });
        return isDone ? this.wait(ms).complete("Sleep", this.completions, "Void") : this;
    }

    /** Without `ms`, the call has no result yet. */
    call(target: string, callee?: string, ms?: number) {
        const [first, second] = [++this.completions, ++this.completions];
        const body = { invocation_id: callee, invocation_id_completion_id: first, result_completion_id: second };
        this.command("Call", body, { invoked_target: target }).complete("CallInvocationId", first, "InvocationId");
        return ms === undefined ? this : this.wait(ms).complete("Call", second, "Success");
    }

    /** Fails an attempt in the last command. */
    fail(message: string) {
        const ty = "TransientError";
        const event = { ty, error_code: 500, error_message: message, related_command_index: this.commands - 1 };
        this.events.push({
            after_journal_entry_index: this.entries.length - 1,
            appended_at: new Date(this.time).toISOString(),
            event_type: ty,
            event_json: JSON.stringify(event),
        });
        return this;
    }

    private wait(ms: number) {
        this.time += ms;
        return this;
    }

    private command(kind: string, body: object, columns = {}) {
        this.commands += 1;
        return this.push(`Command: ${kind}`, { Command: { [kind]: body } }, { name: "", ...columns });
    }

    private complete(kind: string, id: number, result: string) {
        const Notification = { ty: { Completion: kind }, id: { CompletionId: id }, result };
        return this.push(`Notification: ${kind}`, { Notification });
    }

    private push(type: string, lite: object, columns = {}) {
        this.entries.push({
            index: this.entries.length,
            entry_type: type,
            appended_at: new Date(this.time).toISOString(),
            entry_lite_json: JSON.stringify(lite),
            ...columns,
        });
        return this;
    }
}
