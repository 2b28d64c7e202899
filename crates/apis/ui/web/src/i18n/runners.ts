/** Texts about runners, which connect to the cluster. */
export const enRunners = {
    title: "Runners",
    runner: "Runner",
    states: { ready: "Ready", starting: "Starting", silent: "Silent", draining: "Draining", unusable: "Unusable" },
    attempts: "Attempts",
    ofSlots: (running: string, slots: string) => `${running} of ${slots}`,
    connected: "Connected",
    problem: (id: string, problem: string) => `Cannot use the runner ${id}: ${problem}`,
    incomplete: "A node has not responded, so runners may be missing.",
    noneOf: (name: string) => `No runner of ${name} is connected`,
    lastLeft: (when: string) => ` The last one left ${when}.`,
    noneOfText: (left: string) => `Invocations wait until one connects.${left} Start a runner with this name:`,
    hint: "For a service that connects to the cluster, enter connect://NAME.",
    allOf: (name: string) => `Invocations are distributed among all runners that connect as ${name}. Start one first.`,
    waits: (name: string) => `waits for a runner of ${name}.`,
    waitsForUsable: (name: string, problem: string) =>
        `waits for a runner of ${name}. One is connected, but ${problem}`,
    waitsForSlot: (name: string, ready: number) =>
        `waits for a free slot of ${name}, whose ${ready === 1 ? "only runner is" : `${ready} runners are`} busy.`,
};

export const zhRunners: typeof enRunners = {
    title: "运行器",
    runner: "运行器",
    states: { ready: "就绪", starting: "启动中", silent: "失联", draining: "排空中", unusable: "不可用" },
    attempts: "尝试",
    ofSlots: (running, slots) => `${running} / ${slots}`,
    connected: "连接时间",
    problem: (id, problem) => `无法使用运行器 ${id}：${problem}`,
    incomplete: "有节点未响应，列表可能不完整。",
    noneOf: (name) => `${name} 没有已连接的运行器`,
    lastLeft: (when) => `最后一个运行器于${when}断开。`,
    noneOfText: (left) => `在有运行器连接之前，调用会一直等待。${left}以此名称启动运行器：`,
    hint: "对于主动连接集群的服务，请输入 connect://NAME。",
    allOf: (name) => `调用会分配给以 ${name} 连接的所有运行器。请先启动一个。`,
    waits: (name) => `正在等待 ${name} 的运行器。`,
    waitsForUsable: (name, problem) => `正在等待 ${name} 的运行器。已连接的运行器不可用：${problem}`,
    waitsForSlot: (name, ready) => `正在等待 ${name} 的空闲名额，现有的 ${ready} 个运行器已满负荷。`,
};
