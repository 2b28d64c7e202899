/** Texts of the questions that a repair asks. Their arguments are lists of steps, such as `'lock' and 'charge'`. */
const n = (count: number) => count.toLocaleString("en");

export const enQuestions = {
    title: "Questions",
    trees: (count: number, handler: string) => `${n(count)} of ${handler}`,
    step: (name: string, count: number) => (count === 1 ? `‘${name}’` : `‘${name}’ (${n(count)} times)`),
    moreSteps: (count: number) => `${n(count)} more`,
    list: (items: string[]) => new Intl.ListFormat("en-GB").format(items),
    finished: (steps: string) => `${steps} finished`,
    ran: (steps: string) => `${steps} ran`,
    failed: (steps: string) => `${steps} failed`,
    open: (steps: string) => `${steps} had no result`,
    story: (before: string[], after: string[]) =>
        `${[before, after]
            .map((part) => part.join(", "))
            .filter(Boolean)
            .join(", and then ")}.`,
    within: (handler: string, story: string) => `In ${handler}, ${story}`,
    example: "For example:",
    isUndone: (steps: string) => `Has that undone ${steps}?`,
    isAnyUndone: (steps: string) => `Has that undone any of ${steps}?`,
    canRunTwice: (steps: string) => `Can ${steps} run a second time without harm?`,
    ifPartlyUndone: "If only some are undone, continuing goes without those, and starting over repeats the others.",
    ifNotTwice: "If not, open one, and restart it from a step.",
    where: (steps: string) => ` where ${steps} ran`,
    andRepeat: (steps: string) => ` and repeat ${steps}`,
    shouldRun: (steps: string) => `Should ${steps} still run?`,
    isWanted: "Is this work still wanted?",
    seeOne: "See one",
    yes: (action: string) => `Yes, ${action}`,
    yesAll: (action: string) => `Yes, all, ${action}`,
    yesBut: (action: string) => `Yes, but ${action}`,
    no: (action: string) => `No, ${action}`,
    only: (steps: string, action: string) => `Only ${steps}, ${action}`,
    continue: "continue them",
    startOver: (callee?: string) => `start ${callee ?? "them"} over`,
    fromStep: (step: number, callee?: string) => `restart ${callee ?? "them"} from step ${step}`,
    dismiss: "dismiss them",
    notWanted: "Not wanted any more",
    keeps: (steps: string) => `Keeps ${steps}.`,
    retries: (steps: string) => `Retries ${steps}.`,
    onlyFinishes: (steps: string) =>
        `Only finishes what followed the failure of ${steps}, so another question can follow.`,
    repeatsNothing: "Repeats no finished step.",
    repeats: (count: number, steps: string) =>
        `Repeats ${count === 1 ? "1 finished step" : `${n(count)} finished steps`} in each: ${steps}.`,
    canRepeat: (count: number, steps: string) =>
        `Can repeat ${count === 1 ? "1 finished step" : `${n(count)} finished steps`} in each: ${steps}.`,
    sameKeys: "Payment keys stay.",
    newKeys: "Payment keys from ctx.rand are new, although a failed step may have taken effect.",
    withNewKey: (steps: string) => `, but only with a new key for ${steps}`,
    sameCallKey: (steps: string) =>
        `A call with the same idempotency key or workflow key as before, such as an order number, does not run again, so check the code that calls ${steps}.`,
    keepsState: "State stays, so a flag in it can make the handler skip steps.",
    callersContinue: "Callers without a doubt of their own continue.",
    dismisses: "Runs nothing, and takes all failures of the trees out of their incidents.",
    moreShapes: (trees: number, shapes: number) =>
        `Further shapes: ${n(shapes)}, with ${n(trees)} trees of calls. Answer these questions, and then repair again.`,
    abandoned: "Left out: a caller no longer waits",
    abandonedText:
        "A caller has awaited each of these calls, and has ended or gone on without it. It may have compensated.",
    isAbandoned:
        "A caller has awaited this call, and has ended or gone on without it. It may have compensated, so check that the work is still wanted.",
    resume: "resume them",
    cancel: "cancel them",
};

export const zhQuestions: typeof enQuestions = {
    title: "问题",
    trees: (count, handler) => `${handler}：${n(count)} 个`,
    step: (name, count) => (count === 1 ? `“${name}”` : `“${name}”（${n(count)} 次）`),
    moreSteps: (count) => `另外 ${n(count)} 个步骤`,
    list: (items) => new Intl.ListFormat("zh-CN").format(items),
    finished: (steps) => `${steps}已完成`,
    ran: (steps) => `执行了${steps}`,
    failed: (steps) => `${steps}失败`,
    open: (steps) => `${steps}没有结果`,
    story: (before, after) =>
        `${[before, after]
            .map((part) => part.join("，"))
            .filter(Boolean)
            .join("，随后")}。`,
    within: (handler, story) => `在 ${handler} 中，${story}`,
    example: "例如：",
    isUndone: (steps) => `这是否撤销了${steps}？`,
    isAnyUndone: (steps) => `这是否撤销了${steps}中的任何一个？`,
    canRunTwice: (steps) => `再次执行${steps}是否无害？`,
    ifPartlyUndone: "如果只撤销了一部分：继续执行会缺少这部分，从头开始会重复其余部分。",
    ifNotTwice: "如果有害，请打开一例，从某一步重新运行。",
    where: (steps) => `（执行了${steps}的那些）`,
    andRepeat: (steps) => `并重复${steps}`,
    shouldRun: (steps) => `是否仍要执行${steps}？`,
    isWanted: "是否仍需要这项工作？",
    seeOne: "查看一例",
    yes: (action) => `是，${action}`,
    yesAll: (action) => `是，全部撤销了，${action}`,
    yesBut: (action) => `是，但${action}`,
    no: (action) => `否，${action}`,
    only: (steps, action) => `只撤销了${steps}，${action}`,
    continue: "继续执行",
    startOver: (callee) => (callee ? `让 ${callee} 从头开始` : "从头开始"),
    fromStep: (step, callee) => `${callee ? `让 ${callee} ` : ""}从第 ${step} 步重新运行`,
    dismiss: "忽略",
    notWanted: "不再需要",
    keeps: (steps) => `保留${steps}。`,
    retries: (steps) => `重试${steps}。`,
    onlyFinishes: (steps) => `只完成${steps}失败之后开始的工作，因此之后可能还有一个问题。`,
    repeatsNothing: "不重复任何已完成的步骤。",
    repeats: (count, steps) => `每个调用树重复 ${n(count)} 个已完成的步骤：${steps}。`,
    canRepeat: (count, steps) => `每个调用树可能重复 ${n(count)} 个已完成的步骤：${steps}。`,
    sameKeys: "支付幂等键不变。",
    newKeys: "由 ctx.rand 生成的支付幂等键会改变，而失败的步骤可能已经生效。",
    withNewKey: (steps) => `，但前提是${steps}使用新的键`,
    sameCallKey: (steps) =>
        `如果幂等键或工作流的键与之前相同（例如订单号），调用不会再次执行，请检查调用${steps}的代码。`,
    keepsState: "状态保持不变，其中的标记可能使处理器跳过某些步骤。",
    callersContinue: "自身没有疑点的调用方会继续执行。",
    dismisses: "不执行任何步骤，并将这些调用树的全部失败移出故障。",
    moreShapes: (trees, shapes) =>
        `另有 ${n(shapes)} 种形态，共 ${n(trees)} 个调用树。请先回答以上问题，然后再次修复。`,
    abandoned: "不处理：调用方已不再等待",
    abandonedText: "这些调用都曾被调用方等待，而调用方已结束或不再等待，可能已经做了补偿。",
    isAbandoned: "调用方曾等待此调用，但已结束或不再等待，可能已经做了补偿。请确认是否仍需要这项工作。",
    resume: "恢复",
    cancel: "取消",
};
