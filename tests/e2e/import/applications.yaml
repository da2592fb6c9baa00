# SPDX-License-Identifier: Apache-2.0
# The applications of test_import.py.
#
#   compose   the Compose file, after a head that defines the anchors *idle and *web
#   manifests Kubernetes manifests instead; @ stands for the release
#   files     further files; .env also gets the line RELEASE=1 or RELEASE=2
#   answers   [service, command, output]; the service "node" is the machine. In the output, @ stands for the release.
#             A fourth item is the output after the update.
#   firewall  the engine isolates its networks with iptables
#   risky     the value of -accept-risks that the import needs
#   risky_update  the same, if only the update needs it
#   quick     contrib/check --system runs the application
#
# No job file and no message may contain "hunter".

same-port:
  compose: |
    services:
      api: {<<: *web, environment: {PAGE: api$RELEASE}}
      web: {<<: *web, environment: {PAGE: web$RELEASE}, ports: ["18080:80"]}
  answers:
    - [web, "wget -qO- api; wget -qO- web", api@ web@]
    - [api, "wget -qO- web", web@]
    - [node, "busybox wget -qO- 10.0.0.11:18080", web@]
    - [node, "docker port $(docker ps -qf name=web-) | cut -d' ' -f1 | sort -u", 80/tcp]

migration:
  risky_update: work-beside-service
  quick: true
  files: {.env: DB_PASSWORD=hunter2}
  compose: |
    services:
      db:
        <<: *idle
        environment: {PASSWORD: $DB_PASSWORD}
        command: sh -c 'sleep 3; echo $$PASSWORD > /tmp/index.html; exec httpd -f -h /tmp'
        healthcheck: {test: 'test "$$(wget -qO- 127.0.0.1)" = "$${PASSWORD}"', interval: 1s, retries: 60}
      migrate:
        <<: *idle
        restart: "no"
        command: sh -ec 'wget -qO- db >> /data/log; echo $RELEASE >> /data/log'
        volumes: [log:/data]
        depends_on: {db: {condition: service_healthy}}
      app:
        <<: *idle
        command: sh -c 'cat /data/log > /tmp/seen; exec sleep 9999'
        volumes: [log:/data]
        depends_on: {migrate: {condition: service_completed_successfully}}
    volumes: {log: }
  answers: [[app, cat /tmp/seen, hunter2 1, hunter2 1 hunter2 2]]

healthy-first:
  compose: |
    services:
      db:
        <<: *idle
        command: sh -c 'sleep 4; echo $RELEASE > /tmp/index.html; exec httpd -f -h /tmp'
        healthcheck: {test: [CMD, busybox, wget, -qO-, 127.0.0.1], interval: 1s, retries: 60}
      app:
        <<: *idle
        command: sh -c 'wget -qO /tmp/seen db; exec sleep 9999'
        depends_on: {db: {condition: service_healthy}}
  answers: [[app, cat /tmp/seen, "@"]]

image-owner:
  quick: true
  compose: |
    services:
      db:
        <<: *idle
        image: owner:1
        command: sh -c 'echo $RELEASE >> /data/seed; exec sleep 9999'
        volumes: [data:/data]
        networks: [back]
      api: {<<: *web, environment: {PAGE: api}, networks: [front, back]}
    volumes: {data: }
    networks: {front: , back: }
  answers:
    - [db, "stat -c %u:%g:%a /data; cat /data/sub/link", "999:998:750 seed 1", "999:998:750 seed 1 2"]
    - [db, wget -qO- api, api]

missing-folder:
  compose: |
    services:
      db: {<<: *idle, command: sh -c 'echo $RELEASE >> /data/log; exec sleep 9999', volumes: [./pgdata:/data]}
      backup: {<<: *idle, volumes: [./pgdata:/source:ro]}
  answers: [[backup, "cat /source/log; touch /source/x || echo denied", 1 denied, 1 2 denied]]

existing-folder:
  risky: shared-data
  files: {state/log: "old\n"}
  agent: 'plugin "docker" { config { volumes { enabled = true } } }'
  compose: |
    services:
      db: {<<: *idle, command: sh -c 'echo $RELEASE >> /data/log; exec sleep 9999', volumes: [./state:/data]}
  answers: [[node, cat state/log, old 1, old 1 2]]

anonymous-volume:
  compose: |
    services:
      db: {<<: *idle, command: sh -c 'echo $RELEASE >> /data/log; exec sleep 9999', volumes: [/data]}
  answers: [[db, cat /data/log, "1", 1 2]]

separate-networks:
  firewall: true
  compose: |
    services:
      proxy: {<<: *idle, networks: [front]}
      api: {<<: *web, environment: {PAGE: api$RELEASE}, networks: [front, back]}
      db: {<<: *web, environment: {PAGE: db$RELEASE}, networks: {back: {ipv4_address: 172.29.0.9}}}
    networks: {front: , back: {internal: true, ipam: {config: [subnet: 172.29.0.0/24]}}}
  answers:
    - [api, wget -qO- 172.29.0.9, db@]
    - [proxy, "timeout 3 wget -qO- 172.29.0.9 || echo denied", denied]
    - [api, wget -qO- db, db@]
    - [proxy, "wget -qO- api; timeout 3 wget -qO- db || echo denied", api@ denied]
    - [node, "docker network inspect -f '{{.Internal}}' $(docker network ls -qf name=separate-networks_back)", "true"]

other-names:
  compose: |
    services:
      db:
        <<: *web
        container_name: store
        hostname: primary
        networks: {default: {aliases: [sql.internal], ipv4_address: 172.29.0.9}}
      app: {<<: *idle, links: ["db:linked"], extra_hosts: [fixed=172.29.0.9]}
    networks: {default: {ipam: {config: [subnet: 172.29.0.0/24]}}}
  answers: [[app, "for name in store primary sql.internal linked fixed; do wget -qO- $name; done", "@ @ @ @ @"]]

loopback-port:
  agent: 'client { host_network "loopback" { cidr = "127.0.0.1/32" } }'
  compose: |
    services:
      db: {<<: *web, ports: ["127.0.0.1:16379:80"]}
  answers: [[node, "busybox wget -qO- 127.0.0.1:16379; busybox wget -qO- 10.0.0.11:16379 || echo denied", "@ denied"]]

replicas:
  compose: |
    services:
      worker: {<<: *web, deploy: {replicas: 2}}
      app: *idle
  answers: [[app, "for ip in $(nslookup -type=a worker. | grep -o '172[.].*'); do wget -qO- $ip; done", "@ @"]]

shell-text:
  compose: |
    services:
      app:
        <<: *idle
        entrypoint: [sh, -c, 'for f in "$$@"; do echo "[$${f}]"; done > /tmp/seen; exec sleep 9999', sh]
        command: a\ b "" '%{c}' '$$$${d}' "${UNSET:-e}$RELEASE" '$${NOMAD_JOB_ID}'
        environment: {A: x, B: "$${A} {{ y }}", C: 1.10, D: "no", E: "one\ntwo", with-dash: z}
  answers:
    - [app, cat /tmp/seen, "[a b] [] [%{c}] [$${d}] [e@] [${NOMAD_JOB_ID}]"]
    - [app, 'echo $B $C $D $E; strings /proc/$$/environ | grep ^with-', "${A} {{ y }} 1.1 no one two with-dash=z"]

passwords:
  files:
    .env: "PLAIN='hunter \"#$2'\nDB_PASSWORD=hunter3"
    app.env: "export FIRST=hunter4 # comment\nSECOND=\"${FIRST}\\tx\"\nTHIRD=file"
  compose: |
    services:
      app:
        <<: *idle
        env_file: app.env
        environment: [PLAIN, THIRD=own, "URL=pg://u:${DB_PASSWORD}@db", API_KEY=hunter$RELEASE]
        command: [sh, -c, 'echo $$1 > /tmp/seen; exec sleep 9999', --requirepass, hunter5]
  answers: [[app, "echo $PLAIN $SECOND $THIRD $API_KEY ${URL%?db}; cat /tmp/seen", 'hunter "#$2 hunter4 x own hunter@ pg://u:hunter3 hunter5']]

secret-files:
  files: {key.txt: "hunter2\n", .env: FROM_ENV=hunter3}
  compose: |
    services:
      app: {<<: *idle, user: "999", secrets: [key, {source: other, target: /etc/other}], configs: [page]}
      root: {<<: *idle, secrets: [key]}
    secrets: {key: {file: key.txt}, other: {environment: FROM_ENV}}
    configs: {page: {content: "{{ page }} $RELEASE\n"}}
  answers:
    - [app, cat /page /run/secrets/key /etc/other, "{{ page }} @ hunter2 hunter3"]
    - [root, "echo x | tee $(find /secrets /run/secrets -name key) > /dev/null; cat /run/secrets/key", hunter2]

config-files:
  files: {site/index.html: "{{{ a }} ${b} %{c}\n", site/sub/empty: "", app.conf: "password = hunter2\n"}
  compose: |
    services:
      app: {<<: *idle, volumes: [./site:/site:ro, ./app.conf:/etc/app.conf:ro]}
  answers: [[app, "echo x | tee $(find /secrets /etc -name app.conf) > /dev/null; cat /site/index.html /etc/app.conf; wc -c < /site/sub/empty; echo $PAGE", "{{{ a }} ${b} %{c} password = hunter2 0 @"]]

hidden-files:
  quick: true
  files: {site/page: "old\n", site/private/key: hunter2, site/theme/key: hunter3, theme/style: "dark\n", page: "new\n"}
  compose: |
    services:
      app:
        <<: *idle
        image: entry:1
        entrypoint: []
        command: []
        volumes: [./site:/site:ro, ./theme:/site/theme:ro, ./page:/site/page:ro]
        tmpfs: /site/private
  answers: [[app, "grep -rs hunter /site /secrets /local; cat /site/page /site/theme/*; echo $PAGE", new dark @]]

prepared-volume:
  risky_update: work-beside-service
  compose: |
    services:
      work: {<<: *idle, restart: "no", command: sh -c 'chown 5 /tmp; chmod 700 /tmp', volumes: [private:/tmp]}
      app: {<<: *idle, volumes: [private:/tmp], depends_on: {work: {condition: service_completed_successfully}}}
    volumes: {private: }
  answers: [[app, "stat -c '%u %a' /tmp; echo $PAGE", 5 700 @]]

restrictions:
  compose: |
    services:
      app:
        <<: *idle
        user: "1000:1001"
        group_add: ["44"]
        read_only: true
        cap_drop: [ALL]
        security_opt: [no-new-privileges:true]
        tmpfs: ["/scratch:size=1m,mode=1777"]
        ulimits: {nofile: {soft: 100, hard: 200}}
        mem_limit: 32m
        working_dir: /var/www
        sysctls: {net.core.somaxconn: 777}
        labels: {note: hunter}
        logging: {driver: json-file, options: {max-size: 3m}}
  answers:
    - [app, cat /proc/sys/net/core/somaxconn, "777"]
    - [node, "docker inspect -f '{{.HostConfig.LogConfig.Config}}' $(docker ps -qf label=note=hunter) | grep -o max-size:3m", "max-size:3m"]
    - [app, "echo $PAGE; id -G; pwd; ulimit -n; touch /scratch/x && ! touch /tmp/x && echo read-only", "@ 1001 44 /var/www 100 read-only"]
    - [app, "grep -E 'CapBnd|NoNewPrivs' /proc/self/status", "CapBnd: 0000000000000000 NoNewPrivs: 1"]
    - [app, "cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes", "33554432"]

shared-network:
  compose: |
    services:
      gateway: {<<: *idle, ports: ["18081:80"]}
      web: {<<: *web, network_mode: "service:gateway"}
  answers: [[gateway, wget -qO- 127.0.0.1, "@"], [node, "busybox wget -qO- 10.0.0.11:18081", "@"]]

shared-network-restart:
  compose: |
    services:
      gateway: {<<: *idle, restart: "no"}
      flaky:
        <<: *idle
        network_mode: service:gateway
        command: sh -c 'test -e /data/$RELEASE && exec httpd -f -h /data; echo $RELEASE | tee /data/$RELEASE > /data/index.html; exit 1'
        volumes: [data:/data]
    volumes: {data: }
  answers: [[gateway, wget -qO- 127.0.0.1, "@"]]

network-modes:
  compose: |
    services:
      web: {<<: *web, network_mode: host}
      closed: {<<: *idle, network_mode: none}
  answers: [[node, busybox wget -qO- 127.0.0.1, "@"], [closed, "ip -o -4 address | wc -l", "1"]]

restarts:
  compose: |
    services:
      flaky:
        <<: *idle
        command: sh -c 'echo $RELEASE >> /data/flaky; test $$(wc -l < /data/flaky) -gt 2 && exec sleep 9999'
        volumes: [data:/data]
      once: {<<: *idle, restart: "no", command: sh -c 'echo $RELEASE >> /data/once', volumes: [data:/data]}
      debug: {<<: *idle, profiles: [debug], command: sh -c 'echo x >> /data/once', volumes: [data:/data]}
    volumes: {data: }
  answers: [[flaky, cat /data/flaky /data/once, 1 1 1 1, 1 1 1 2 1 2]]

host-name:
  compose: |
    services:
      queue:
        <<: *idle
        command: sh -c 'busybox hostname >> /data/$RELEASE; test $$(wc -l < /data/$RELEASE) -gt 1 && exec sleep 9999'
        volumes: [data:/data]
    volumes: {data: }
  answers: [[queue, "echo $PAGE; grep -cx $(hostname) /data/$PAGE", "@ 2"]]

slow-stop:
  compose: |
    services:
      db:
        <<: *idle
        stop_signal: SIGUSR1
        stop_grace_period: 25s
        command: sh -c 'trap "sleep 7; echo saved >> /data/log; exit" USR1; echo $RELEASE >> /data/log; sleep 9999 & wait'
        volumes: [data:/data]
    volumes: {data: }
  answers:
    - [db, cat /data/log, "1", 1 saved 2]
    - [node, "docker inspect -f '{{json .Config.StopTimeout}}' $(docker ps -qf name=db-)", "25"]

kubernetes-shop:
  risky: empty-dir-shared
  manifests: |
    # A license header.
    ---
    {apiVersion: v1, kind: Secret, metadata: {name: db}, data: {word: aHVudGVyMg==}}
    ---
    {apiVersion: v1, kind: Service, metadata: {name: db}, spec: {clusterIP: None, selector: {app: db}, ports: [port: 80]}}
    ---
    apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: db}
    spec:
      replicas: 2
      podManagementPolicy: Parallel
      serviceName: db
      volumeClaimTemplates: [metadata: {name: data}]
      template:
        metadata: {labels: {app: db}}
        spec:
          terminationGracePeriodSeconds: 1
          securityContext: {runAsUser: 999, runAsNonRoot: true, fsGroup: 998}
          containers:
            - name: db
              image: busybox:1
              env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
              command: [sh, -c, 'echo $(POD).$(echo @) >> /data/index.html; exec httpd -f -h /data']
              volumeMounts: [{name: data, mountPath: /data}]
              readinessProbe: {httpGet: {port: 80, path: "/?hunter", httpHeaders: [{name: X-Token, value: hunter3}]}, periodSeconds: 1}
              livenessProbe: {exec: {command: [ls, /data]}, timeoutSeconds: 20}
    ---
    apiVersion: v1
    kind: Pod
    metadata: {name: web}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext:
        runAsUser: 999
        fsGroup: 998
        sysctls: [{name: kernel.shm_rmid_forced, value: "1"}, {name: net.ipv4.ip_unprivileged_port_start, value: "80"}]
      volumes: [{name: page, emptyDir: {}}, {name: more, emptyDir: {}}, {name: own, emptyDir: {}}, {name: key, secret: {secretName: db, defaultMode: 0400}}]
      initContainers:
        - name: prepare
          image: busybox:1
          command: [sh, -ec, 'cat /proc/sys/net/ipv4/ip_unprivileged_port_start > /page/first-port; touch /key/more/x; echo $(cat /key/word) @ > /page/index.html']
          volumeMounts: [{name: page, mountPath: /page}, {name: more, mountPath: /key/more}, {name: key, mountPath: /key}]
      containers:
        - {name: app, image: "busybox:1", args: [sleep, "9999"], volumeMounts: [{name: own, mountPath: /own, subPath: app}]}
        - {name: web, image: "busybox:1", args: [httpd, -f, -h, /page], volumeMounts: [{name: page, mountPath: /page}]}
    ---
  answers:
    - [app, wget -qO- 127.0.0.1, hunter2 @]
    - [app, "id -u > /own/user; cat /own/user", "999"]
    - [web, cat /page/first-port /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/sys/kernel/shm_rmid_forced, 80 80 1]
    - [app, "wget -qO- db-0.db; wget -qO- db-1.db.default.svc.cluster.local", db-0.1 db-1.1, db-0.1 db-0.2 db-1.1 db-1.2]
    - [app, "wget -qO- db | wc -l", "@"]
