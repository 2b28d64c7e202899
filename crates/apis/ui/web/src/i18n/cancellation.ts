/** Texts about a second cancellation. */
export const enCancellation = {
    already: "Already cancelled",
    alreadyText:
        "This call was already cancelled, so nothing has changed. Its handler may be compensating, for example with a refund. To stop that, choose “Interrupt the compensation” in the menu.",
    isCompensation: "This call is part of a compensation, so it was not cancelled.",
    interrupt: "Interrupt the compensation",
    interruptText: "The handler gets a cancellation in its current step. A refund, for example, can remain undone.",
};

export const zhCancellation: typeof enCancellation = {
    already: "已经取消过",
    alreadyText:
        "该调用已经取消过，因此没有任何更改。处理器可能正在补偿，例如退款。如需停止，请在菜单中选择“中断补偿”。",
    isCompensation: "该调用是补偿的一部分，因此没有被取消。",
    interrupt: "中断补偿",
    interruptText: "处理器会在当前步骤收到取消，退款等操作可能因此无法完成。",
};
