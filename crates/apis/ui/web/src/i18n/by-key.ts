/** Texts of the lists of workflows and objects. */
export const enByKey = {
    runs: "Runs by key",
    objects: "Objects by key",
    withSignals: "This list and its counts include the signals and queries of each run.",
    unfinished: "Unfinished",
    lastActive: "Last activity",
    none: "No matching key",
    cut: "There are more keys. Search for the start of a key to find them.",
    without: { workflows: "No workflows", objects: "No virtual objects" },
    explained: {
        workflows: "A workflow runs once for each key. Its runs appear here when you register a service of this type.",
        objects:
            "A virtual object has state for each key. Its keys appear here when you register a service of this type.",
    },
};

export const zhByKey: typeof enByKey = {
    runs: "按键查看工作流",
    objects: "按键查看对象",
    withSignals: "此列表及其计数包含每个工作流的信号和查询。",
    unfinished: "未结束",
    lastActive: "最近活动",
    none: "没有匹配的键",
    cut: "还有更多的键，请按键的开头搜索。",
    without: { workflows: "没有工作流", objects: "没有虚拟对象" },
    explained: {
        workflows: "工作流对每个键只运行一次。注册此类型的服务后，它的运行会显示在这里。",
        objects: "虚拟对象为每个键保存状态。注册此类型的服务后，它的键会显示在这里。",
    },
};
