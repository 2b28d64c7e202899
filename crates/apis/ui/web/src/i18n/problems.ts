import type { Messages } from "./en";

const number = (count: number) => count.toLocaleString("zh-CN");

/** The advice for a node that may be running and cannot be reached, by the value `obstacle`. */
const obstacles: Record<string, string> = {
    "other-node":
        "请把无法连接的节点的 `advertised-address` 设为其他节点能够访问它的地址，然后重新启动该节点并确认其迁移",
    tls: "请检查两端的证书和 `tls.authority-file`；节点会在日志中说明自己证书的缺陷",
    declined:
        "该地址上有进程响应，请查看它的日志；它可能尚未加入集群，或 `tls.mode` 不同；如果是其他程序或集群，请更正 `advertised-address`",
    "one-way":
        "该节点正在运行并能连接其他节点；请检查它的 `advertised-address` 是否指向其节点端口，以及网络是否允许连接该端口",
};

const rejoin = "移走其数据，并在 `metadata-client.addresses` 中列出新集群后再启动";

/** The texts for another cluster that shares its past with this one, by the value `relation`. */
const otherClusters = (names: string): Record<string, [string, string]> => ({
    "recovered-from-this": [
        `本集群是原集群；${names} 上运行着由其数据副本恢复出的集群`,
        `请停止该副本，改用备份创建预发布集群；仅当副本已取代本集群时，才停止本集群的节点，${rejoin}`,
    ],
    "source-of-recovery": [
        `本集群由数据副本恢复而来；原集群仍在 ${names} 上运行`,
        `如果为客户端提供服务的是原集群，请停止本集群，改用备份创建预发布集群；如果本集群已取代它，请停止原集群的节点，${rejoin}`,
    ],
    "recovered-alike": [
        `两个集群由同一个集群恢复而来；另一个在 ${names} 上运行`,
        "请保留为客户端提供服务的集群；停止另一个集群的节点，并移走其数据",
    ],
    "restored-from-this": [
        `本集群是原集群；${names} 上运行着由其备份还原出的集群`,
        `如果还原出的集群用于测试，请停止它，或为它分配本集群不使用的地址；如果它已取代本集群，请停止本集群的节点，${rejoin}`,
    ],
    "source-of-restore": [
        `本集群由备份还原而来；原集群仍在 ${names} 上运行`,
        `如果本集群已取代原集群，请停止原集群的节点，${rejoin}；如果本集群用于测试，请勿使用或列出原集群的地址`,
    ],
});

/** The problems of a cluster in Chinese. The server sends their codes and values, and the English texts. */
export const zhProblems: Messages["problems"] = (code, subjects, values) => {
    const names = subjects.join("、");
    const listed = values.partitions?.split(",") ?? [];
    const partitions = listed.length > 8 ? `${number(listed.length)} 个分区` : `分区 ${listed.join("、")}`;
    const cause = values.cause ? `：${values.cause}` : "";
    const awaited = values.nodes ? `，正在等待 ${values.nodes}` : "";
    const expires = values.time ? `的有效期截至 ${values.time}` : "即将过期";
    const seconds = Number(values.offset_ms) / 1000;
    const offset = `${seconds > 0 ? "快" : "慢"} ${number(Math.abs(seconds))} 秒`;
    const remove = `重新启动该节点；如果无法恢复且其余节点仍构成多数，请运行 \`abidectl nodes remove ${names} --force\``;
    const texts: Record<string, [string, string]> = {
        "node-dead": [`${names} 已失联${cause}`, remove],
        "certificate-invalid": [
            `${names} 的 TLS 证书文件无效${cause}`,
            "请在重新启动任何节点之前，按照 docs/operate/security.md 替换这些文件；节点会在 10 秒内读取",
        ],
        "node-failed": [
            `${names} 曾发生故障，现已重新运行${cause}`,
            "如果错误信息提到了某个目录，请检查磁盘；否则请附上该节点的日志，提交缺陷报告",
        ],
        "log-copies-behind": [
            `${names} 的日志服务器缺少已提交的记录`,
            "请检查该节点的磁盘、日志以及它与领导者之间的网络；在它补齐之前，部分分区的冗余会减少",
        ],
        "link-broken": [
            `${names} 之间的连接至少在一个方向上中断${cause}`,
            "请检查防火墙、路由和 MTU：每个节点都必须能连接其他节点的节点端口",
        ],
        "clock-wrong": [
            `${names} 的时钟与其他节点不一致，该节点改用它们的时间（${offset}）`,
            "请用 NTP 同步所有机器的时钟",
        ],
        "clock-disputed": [
            `${names} 的时钟与另一节点不一致，且无多数可判定；数据暂不过期（${offset}）`,
            "请用 NTP 同步所有机器的时钟",
        ],
        "clock-jumped": [
            `${names} 的时钟发生跳变，结果和状态暂按较早的时间过期（${offset}）`,
            "如果时钟有误，请校正；否则请稍候",
        ],
        "too-many-clients": [
            `${names} 的连接过多，正在拒绝客户端`,
            "请提高 `ingress.max-connections` 和打开文件数上限（`ulimit -Hn`），或增加节点",
        ],
        "deployment-unreachable": [
            `节点无法连接部署（${names}）${cause}`,
            "请启动该服务，或检查这些节点与服务地址之间的网络",
        ],
        "subscription-failing": [`订阅没有进展（${names}）${cause}`, "请检查 Kafka 代理、主题和凭据"],
        "subscription-group-shared": [
            `消费者组的其他成员取走了订阅 ${names} 的部分记录`,
            "请停止其他消费者，或为每个订阅设置不同的 `group.id`",
        ],
        "credential-invalid": [`${names} 无法使用某个凭据文件${cause}`, "请在重新启动该节点之前更正此文件"],
        "issuer-unreachable": [`${names} 无法读取身份提供方的密钥${cause}`, "请检查身份提供方和网络"],
        "data-diverged": [
            `集群已从较旧的数据副本继续运行，可能丢失了已确认的调用（${names}）`,
            "请决定保留哪份数据，参见 docs/operate/recovery.md",
        ],
        "two-clusters": otherClusters(names)[values.relation ?? ""] ?? [
            `${names} 上运行着另一个集群`,
            "请停止误建的集群并移走其数据，或更正 `metadata-client.addresses`",
        ],
        "messages-unreadable": [
            `${subjects[0]} 无法读取${partitions} 之间的消息，后续消息正在等待${cause}`,
            "请将所有节点升级到最新版本，或将这些分区的领导者转移到运行最新版本的节点；如果消息仍在等待，请保留数据目录并提交缺陷报告。`abidectl status` 会给出完整的命令",
        ],
        "deletion-refused": [
            `${subjects[0]} 保留了${partitions} 中原本要删除的数据${cause}`,
            "请附上该节点的日志提交缺陷报告；数据没有丢失，但请留意磁盘的剩余空间",
        ],
        "partitions-not-committing": [
            `${partitions}的记录无法提交，请求正在等待（${values.nodes} 的日志服务器未存储记录）`,
            "请检查这些节点的磁盘以及它们与领导者之间的网络",
        ],
        "node-unreachable": [`${names} 没有响应${cause}`, "请检查进程是否在运行，以及节点端口之间的网络是否连通"],
        "node-not-ready": [`${names} 尚未就绪`, "请稍候"],
        "node-draining": [`${names} 处于迁出状态`, "等所有副本迁出后，停止该节点并将其移除"],
        "node-panicked": [
            `${names} 发生了内部错误，部分请求或连接因此中断`,
            "请附上该节点日志中的错误信息，提交缺陷报告",
        ],
        "log-copies-damaged": [
            `${names} 的日志服务器中有 ${values.records} 条记录已损坏：${partitions}`,
            "请检查该节点的磁盘，并保留其文件；节点连上完好的副本后会自动恢复这些记录。如果没有完好的副本，请创建备份",
        ],
        "log-copies-restored": [
            `${names} 的日志服务器已恢复 ${values.records} 条损坏的记录：${partitions}`,
            "请检查该节点的磁盘；如果再次发生，请更换磁盘",
        ],
        "disk-full": [
            `${names} 磁盘空间不足，拒绝写入`,
            "释放磁盘空间、清除调用或等待数据过期后，会自动恢复写入。下限由 `log-server.min-free-space` 设置",
        ],
        "disk-nearly-full": [`${names} 磁盘空间即将用尽`, "请释放磁盘空间"],
        "metadata-at-risk": [
            "一部分元数据服务器不可用：再有一台故障，就无法更改元数据，也无法切换领导者",
            `重新启动 ${names}${values.spare ? `，或将其移除，由 ${values.spare} 接替投票` : ""}`,
        ],
        "metadata-quorum-lost": [
            "多数元数据服务器不可用：无法更改元数据，也无法切换领导者",
            `重新启动 ${names}；如果磁盘已无法恢复，请运行 \`abidectl recover\``,
        ],
        "metadata-without-leader": [
            "元数据服务器没有领导者",
            "选举通常只需几秒；如果一直没有恢复，请检查元数据服务器的日志和它们之间的网络",
        ],
        "partitions-at-risk": [
            `${partitions}没有冗余副本：再有一个节点故障，就无法写入`,
            `重新启动失联的节点${values.spare ? "，或将其移除，副本会迁移到其他节点" : ""}`,
        ],
        "partitions-under-replicated": [
            `${partitions}的可用副本少于设定的数量`,
            "重新启动失联的节点；只要有可用的节点，集群会自动补充副本",
        ],
        "partitions-without-quorum": [
            `${partitions}可用副本不足，无法提交${awaited}`,
            "请以 worker 和 log-server 角色重新启动这些节点；如果磁盘已无法恢复，请运行 `abidectl recover`",
        ],
        "partitions-without-store": [
            `${partitions}的可用副本都没有数据${awaited}`,
            "请重新启动失联的节点；如果磁盘已无法恢复，请运行 `abidectl recover`",
        ],
        "write-quorum-low": [
            `${partitions}的写入法定数低于设定值`,
            "请启动或添加具有 worker 和 log-server 角色的节点；在它们追上进度之前，已确认的调用保存在较少的磁盘上",
        ],
        "stores-set-aside": [
            `${names} 保留了可能属于另一段历史的分区数据`,
            "如果恢复后没有缺少调用，请运行 `abidectl recover purge` 将其删除",
        ],
        "snapshots-set-aside": [
            `${partitions}保留了恢复之前的快照`,
            "如果恢复后没有缺少调用，请运行 `abidectl recover purge` 将其删除",
        ],
        "copies-not-replaced": [
            `${partitions}在已移除节点上的副本尚未完全补齐`,
            "请等待补齐后再停止或替换其他节点；如果一直没有恢复，请检查新副本所在节点的日志",
        ],
        "too-few-zones": [
            `${partitions}的副本所在的可用区或区域少于设定的数量`,
            "请在缺少的位置启动节点或取消其迁出，为每个节点设置 `location`，或降低要求；未冻结的副本随后会自动迁移",
        ],
        "locations-unknown": [
            `${values.count} 个节点没有位置信息，一个可用区故障就可能使集群停止`,
            "请在每个节点上将 `location` 设为 region.zone 并重启；如果所有节点都在同一个可用区，请为它们设置相同的位置",
        ],
        "partitions-without-leader": [
            `${partitions}没有领导者，请求正在等待`,
            "故障切换通常只需一秒；如果一直没有恢复，请检查元数据服务器和副本所在节点的日志",
        ],
        "partitions-taking-over": [
            `${partitions}正在故障切换，请求正在等待`,
            "通常只需一秒；如果一直没有恢复，请检查新领导者的日志",
        ],
        "partitions-not-placed": [`${partitions}尚未分配到任何节点`, "请启动一个角色包含 worker 和 log-server 的节点"],
        "replica-stopped": [
            `${subjects[0]} 上${partitions} 的副本已停止${cause}`,
            "请保留该节点的数据目录和日志，并提交缺陷报告；其他副本会继续提供服务",
        ],
        "store-damaged": [
            `${subjects[0]} 上${partitions} 的存储文件已损坏${cause}`,
            "请稍候，该节点会从其他副本复制数据；请检查它的磁盘",
        ],
        "last-store-damaged": [
            `${subjects[0]} 上${partitions} 的存储文件已损坏，且没有可用的完好副本${cause}`,
            "请启动其他副本并检查磁盘。如果快照未能修复，请抢救该分区中可读的数据。`abidectl status` 会给出完整的命令",
        ],
        "replicas-rebuilding": [
            `${names} 正在从快照、备份或其他副本复制数据`,
            "请稍候；如果一直没有完成，请检查该节点的日志",
        ],
        "restore-failed": [
            `${names} 无法从快照或备份恢复数据${cause}`,
            "请启动其他副本，或放回完好的文件，节点会自动重试。`abidectl status` 会给出详细步骤",
        ],
        "backup-damaged": [
            `有备份已损坏，无法用于恢复${cause}`,
            "请放回完好的文件，或删除该备份。`abidectl status` 会给出完整的命令",
        ],
        "backup-failed": [`定时备份任务失败${cause}`, "请确认所有节点都能访问备份位置且空间充足；集群会自动重试"],
        "backup-overdue": ["定时备份没有按时完成", "请确认元数据领导者运行的是当前版本，并检查它的日志"],
        "backups-forked": [
            `备份位置中有属于本集群另一段历史的备份${cause}`,
            "如果副本集群仍在运行，请停止它或关闭它的定时备份；然后在为客户端提供服务的集群中删除这些备份，或为定时备份设置新的位置。`abidectl status` 会给出完整的命令",
        ],
        "backups-off": ["集群恢复后尚未设置定时备份", "请设置或明确关闭定时备份。`abidectl status` 会给出完整的命令"],
        "cluster-paused": [
            "集群恢复后处于暂停状态，不会调用任何服务",
            "请运行 `abidectl backup resume`；如果原集群仍在运行，请先按照 docs/operate/backup.md 中的“Make a staging cluster”操作",
        ],
        "replicas-behind": [`${names} 的部分副本正在追赶进度`, "请稍候；如果差距没有缩小，请检查该节点的磁盘和 CPU"],
        "expiry-lags": [
            `${partitions}删除过期调用的进度落后`,
            "如果集群刚经历停机、恢复或升级，请稍候；如果差距没有缩小，请检查领导者节点的磁盘和 CPU",
        ],
        "snapshots-overdue": [
            `${partitions}没有按时生成快照${cause}`,
            "请检查 `worker.snapshots.destination` 指向的对象存储。`abidectl snapshots list` 会显示每个分区的原因",
        ],
        "too-few-nodes": ["节点数量少于设定的副本数", "请增加角色包含 worker 和 log-server 的节点，或减少副本数"],
        "not-replicated": [
            `集群有 ${values.count} 个节点，但每个分区只有一个副本，丢失一块磁盘就会丢失数据`,
            "请运行 `abidectl config set --replication 0`，使每个分区在每个节点上都有副本，最多三个",
        ],
        "too-few-partitions": [
            `分区数（${values.count}）太少，领导者无法均匀分布到各节点`,
            "请改用数量更少、配置更高的节点，或新建集群并提高 `default-num-partitions`；集群及其备份的分区数无法更改；规则见 docs/operate/deployment.md#choose-the-number-of-partitions",
        ],
        "hot-key": [
            `${values.service} 的键 ${values.key} 每秒有 ${values.count} 次调用，已使${partitions} 饱和`,
            "请把调用分散到多个键、合并调用，或用共享处理器读取；一个键只属于一个分区，增加节点没有帮助",
        ],
        "hot-scope": [
            `作用域 ${values.scope} 每秒有 ${values.count} 次调用，已使${partitions} 饱和`,
            "请把调用分散到多个作用域，或用规则限制该作用域；一个作用域只属于一个分区，增加节点没有帮助",
        ],
        "moves-stuck": [
            `向 ${names} 复制副本没有进展${cause}`,
            "请检查该节点的日志、磁盘以及它与其他副本之间的网络；复制完成之前，旧副本会一直保留",
        ],
        "upgrade-not-finalized": [
            `节点仍可退回之前的版本；${values.time ? `升级将于 ${values.time} 最终确认` : "升级的最终确认已暂缓"}`,
            "运行 `abidectl upgrade finalize` 可立即确认，运行 `abidectl upgrade hold` 可暂缓",
        ],
        "deployments-near-limit": [
            `部署已占用其存储上限的 ${values.percent}%；超过上限后，新的部署会被拒绝`,
            "请运行 `abide deployments prune`",
        ],
        "rules-near-limit": [
            `规则已占用其存储上限的 ${values.percent}%；超过上限后，新的规则会被拒绝`,
            "请使用 `abide limits delete` 删除规则",
        ],
        "role-missing": [
            `${names} 仍持有副本，但缺少所需的角色`,
            "请使用原来的角色重新启动该节点，或等待其他节点接替它的副本",
        ],
        "moves-without-room": [
            `没有节点有足够的磁盘空间存放${partitions}的新副本`,
            "请释放或增加磁盘空间，或启动更多节点；之后迁移会自动开始",
        ],
        "replicas-not-spread": [
            `${partitions}的副本可以更均匀地分布到各可用区和区域`,
            "请等待迁移完成；这需要其他节点有足够的磁盘空间，且副本位置未被冻结",
        ],
        "certificate-expires": [
            `${names} 的 TLS 证书或其颁发机构${expires}`,
            "请按照 docs/operate/security.md 更新证书；节点无需重启即可读取新文件",
        ],
        "token-expires": [`${names} ${expires}`, "如果客户端仍然需要，请为其创建新令牌，然后吊销此令牌"],
        "token-expired": [`${names} 已过期`, "请为其客户端创建新令牌，然后运行 `abidectl access token prune`"],
        "incident-handler-failing": [
            `故障可能无法通知到任何人，因为负责通知的处理器 ${names} 正在失败${cause}`,
            "请运行 `abide incidents` 并修复该处理器，或者用 `abide incidents notify` 设置另一个",
        ],
        "schedule-blocked": [
            `${names} 有问题${cause}`,
            "请运行 `abide schedules` 查看详情；排除原因，或者暂停或删除该定时计划",
        ],
        "schedule-skipped": [
            `${names} 跳过了${values.time ? `自 ${values.time} 起的` : ""}运行`,
            values.command
                ? `如果仍需要这些运行，请执行 \`${values.command}\``
                : "请对每个定时计划运行 `abide schedules show`",
        ],
        "node-duplicate": [
            `另一个进程曾试图以 ${names} 的身份启动，已被拒绝${cause}`,
            "请阻止该进程再次启动，或为它设置单独的 `node-name` 和空的数据目录",
        ],
        "voters-crowded": [
            "半数或以上的元数据投票节点位于同一可用区，该可用区故障会使集群停止",
            `请在其他可用区添加节点，或运行 \`abidectl metadata-server remove-node ${names}\` 后再次检查状态`,
        ],
        "too-few-ingresses": [
            "具有 http-ingress 角色的节点不足，客户端可能无法发起调用",
            "请再启动一个具有该角色的节点；如有多个可用区，请放在另一个可用区",
        ],
        "drain-blocked": [
            `${partitions}的副本无法迁出：副本位置已冻结、有节点没有响应，或没有其他节点可以接收`,
            "请先启动没有响应的节点；再运行 `abidectl partitions placement show`，然后解除冻结或启动更多节点",
        ],
        "node-refused": [
            `${names} 拒绝了位于 ${values.addresses} 的节点，因为没有成员使用该地址`,
            "请在每个成员上把新增或迁移的节点加入 `metadata-client.addresses`，或把位于 NAT 之后的节点的来源地址加入 `trusted-networks`，然后用 SIGHUP 重新加载配置",
        ],
        "container-host-trusted": [
            `容器的宿主机（${values.addresses}）无需令牌即可控制 ${names}`,
            "请只在 127.0.0.1 上发布管理 API 和节点端口；或设置 `trusted-networks = []` 并使用令牌",
        ],
        "versions-mixed": ["节点运行的版本不一致", "请完成升级"],
    };
    const text = texts[code];
    if (!text) return null;
    const [title, advice] = text;
    const reconnect = values.answering
        ? `${values.answering} 的地址上仍有进程，请勿移除，而应按照相应问题的建议修复连接。对于已停止的节点：`
        : "";
    return [title, obstacles[values.obstacle ?? ""] ?? reconnect + advice];
};
