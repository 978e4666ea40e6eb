name: Feature request
description: Something that vault-snapshotd cannot do yet
labels: [enhancement]
body:
  - type: textarea
    id: task
    attributes:
      label: What do you want to achieve?
      description: Describe the task, not just the option that you want.
    validations: { required: true }
  - type: textarea
    id: today
    attributes:
      label: How do you do it today?
