name: Bug report
description: Report that Abide fails, or does not do what the manual says.
body:
  - type: markdown
    attributes:
      value: |
        **Do not report a vulnerability here,** because issues are public. `SECURITY.md` describes the private form, which is under *Security*, then *Report a vulnerability*.

        Remove tokens, passwords and personal data from everything that you paste or attach.
  - type: textarea
    id: problem
    attributes:
      label: What happened?
      description: Say what you expected instead, and paste the exact error message.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: How can we reproduce it?
      description: Give the commands and the smallest handler that show the problem. If it is rare, say what preceded it, such as an upgrade or the failure of a node.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version of Abide
      description: Paste the output of `abide-server --version`. Add that of `abide --version` or `abidectl --version` if it differs.
    validations:
      required: true
  - type: input
    id: environment
    attributes:
      label: Environment
      description: Name the operating system, the number of nodes, and how you run them.
      placeholder: Debian 12 on x64, three nodes, Helm chart
    validations:
      required: true
  - type: input
    id: sdk
    attributes:
      label: SDK and its version
      description: Fill this in if the problem involves a handler.
      placeholder: TypeScript 1.17.2
  - type: textarea
    id: invocation
    attributes:
      label: The invocation
      description: If one invocation fails or hangs, paste the output of `abide invocations why ID` and `abide invocations show ID`. The latter contains its input and results.
      render: text
  - type: textarea
    id: cluster
    attributes:
      label: Status and logs
      description: Attach the output of `abidectl status --json`, and the logs of all nodes from the time of the problem. If nodes or partitions fail, also attach what "Report a problem" in docs/operate/operations.md lists.
