/** Texts about the code versions of a service. */

export const enVersions = {
    title: "Code versions",
    named: (version: number) => `Code version ${version}`,
    count: "Count invocations",
    explanation:
        "Keep the branch of a version while it has unfinished invocations. Failed and succeeded ones count while their journals are retained, because a repair or a restart from a step replays them.",
    limited: "Your token may hide some invocations.",
    version: "Version",
    registered: "Registered",
    unfinished: "Unfinished",
    failed: "Failed",
    succeeded: "Succeeded",
};

export const zhVersions: typeof enVersions = {
    title: "代码版本",
    named: (version) => `代码版本 ${version}`,
    count: "统计调用",
    explanation:
        "只要某个版本还有未完成的调用，就请保留它的分支。失败和成功的调用在日志保留期间也会计入，因为修复或从某一步重新运行时会重放日志。",
    limited: "您的令牌可能看不到部分调用。",
    version: "版本",
    registered: "已注册",
    unfinished: "未完成",
    failed: "失败",
    succeeded: "成功",
};
