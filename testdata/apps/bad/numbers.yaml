services:
  web:
    image: a
    oom_score_adj: 5000
    pull_policy: sometimes
    cpu_shares: lots
    ulimits: {nofile: lots}
    init: maybe
