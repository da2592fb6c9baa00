/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the conversion of Compose files and Kubernetes manifests to job files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <unistd.h>

#include "import/import.h"

#define SERVICE(fields) "services: {a: {image: a:1, " fields "}}\n"
#define PREPARED(image, target)                                                          \
    "{services: {work: {image: a:1, volumes: ['d:/d']}, app: {image: " image             \
    ":1, volumes: ['d:" target "'], depends_on: {work: {condition: "                     \
    "service_completed_successfully}}}}, volumes: {d: }}"
#define POD(spec, container)                                                             \
    "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec: {containers: [{name: c, "     \
    "image: i, " container "}], " spec "}\n"
#define INGRESS_WITH(port, annotations, spec)                                            \
    "apiVersion: v1\nkind: Pod\nmetadata: {name: w, labels: {app: w}}\nspec: "           \
    "{containers: [{name: c, image: c, ports: [{containerPort: 3000" port "}]}]}\n---\n" \
    "apiVersion: v1\nkind: Service\nmetadata: {name: w}\nspec: {selector: {app: w}, "    \
    "ports: [{name: web, port: 80, targetPort: 3000}]}\n---\napiVersion: v1\n"           \
    "kind: Ingress\nmetadata: {name: i, annotations: {" annotations "}}\nspec: " spec    \
    "\n"
#define INGRESS(spec) INGRESS_WITH("", "cert-manager.io/issuer: a", spec)
#define BACKEND "{serviceName: w, servicePort: 80}"
#define PATH_RULE(path)                                                                  \
    "rules: [{http: {paths: [{path: " path ", backend: " BACKEND "}]}}]"
#define TWO_ROUTES(outer, host, inner) TWO_ROUTES_WITH("Never", outer, host, inner)
#define TWO_ROUTES_WITH(restart, outer, host, inner)                                     \
    "{apiVersion: v1, kind: Pod, metadata: {name: p, labels: {a: b}}, spec: "            \
    "{restartPolicy: " restart ", containers: [{name: c, image: c}]}}\n---\n"            \
    "{kind: Service, metadata: {name: s}, spec: {selector: {a: b}, ports: [port: 80]}}"  \
    "\n---\n" INGRESS("{rules: [{http: {paths: [{path: " outer ", backend: " BACKEND     \
                      "}]}}, {host: '" host "', http: {paths: [{path: " inner            \
                      ", backend: {serviceName: s, servicePort: 80}}]}}]}")
#define TRAEFIK(rule, labels)                                                            \
    "services: {a: {image: a, expose: [80], labels: ['traefik.http.routers.r.rule=" rule \
    "', traefik.enable=true, "                                                           \
    "traefik.http.services.s.loadbalancer.server.port=80, " labels "]}}"
#define ROUTED(service)                                                                  \
    "image: a:1, labels: ['traefik.http.routers.r.rule=Host(`a.test`)', "                \
    "traefik.enable=true, traefik.http.services." service                                \
    ".loadbalancer.server.port=80]"
#define ROUTED_IN(networks, definition)                                                  \
    "{services: {a: {" ROUTED("s") ", networks: [" networks "]}}, "                      \
                                   "networks: {n: {" definition "}}}"
#define BALANCER(annotations, spec)                                                      \
    "{apiVersion: v1, kind: Pod, metadata: {name: w, labels: {app: w}}, spec: "          \
    "{containers: [{name: c, image: c}]}}\n---\n{kind: Service, metadata: {name: w, "    \
    "annotations: {" annotations                                                         \
    "}}, spec: {type: LoadBalancer, ports: [port: 80], " spec "}}\n"
#define WORKLOAD(kind, metadata, spec, pod)                                              \
    "{apiVersion: v1, kind: " kind ", metadata: {name: w, " metadata                     \
    "}, spec: {template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, "    \
    "image: c}], " pod "}}, " spec "}}\n"
#define DEPLOYMENT(spec)                                                                 \
    "{apiVersion: v1, kind: Deployment, metadata: {name: d}, spec: {template: {spec: "   \
    "{containers: [{name: c, image: c}]}}, " spec "}}"
#define HOST_PATH(spec, pod)                                                             \
    WORKLOAD("Deployment", "", spec,                                                     \
             "volumes: [{name: v, hostPath: {path: /srv}}], initContainers: [{name: i, " \
             "image: i, volumeMounts: [{name: v, mountPath: /v}]}], " pod)
#define SECRET(fields)                                                                   \
    POD("", "envFrom: [secretRef: {name: s}]")                                           \
    "---\n{kind: Secret, metadata: {name: s}, " fields "}"
#define SECRET_FILE(mode)                                                                \
    POD("volumes: [{name: v, secret: {secretName: s, defaultMode: " mode "}}]",          \
        "volumeMounts: [{name: v, mountPath: /v}]")                                      \
    "---\n{kind: Secret, metadata: {name: s}, stringData: {run: private}}"
#define ANNOTATED(annotations)                                                           \
    "{apiVersion: v1, kind: Pod, metadata: {name: p, annotations: {" annotations         \
    "}}, spec: {containers: [{name: c, image: c}]}}"
#define BACKUP(source, volumes)                                                          \
    "{services: {a: {image: a:1, volumes: ['d:/d']}, b: {image: b:1, volumes: ['" source \
    ":/d:ro']}}, volumes: {d: , " volumes "}}"
#define OBJECT(kind, metadata)                                                           \
    POD("", "") "---\n{kind: " kind ", metadata: {name: o, " metadata "}}"
#define SELECTED(container, metadata, spec)                                              \
    "{apiVersion: v1, kind: Pod, metadata: {name: p, labels: {a: b}}, spec: "            \
    "{containers: [{name: c, image: c, " container "}]}}\n---\n{kind: Service, "         \
    "metadata: {name: s, " metadata "}, spec: {selector: {a: b}, " spec "}}"
#define CLAIM(class)                                                                     \
    POD("volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]",                   \
        "volumeMounts: [{name: v, mountPath: /v}]")                                      \
    "---\n{kind: PersistentVolumeClaim, metadata: {name: c}, "                           \
    "spec: {storageClassName: " class "}}"
#define BESIDE_DATA(fields) SERVICE("volumes: [/d]}, b: {" fields)
#define REMAPPED "ports: [{port: 1, targetPort: 2}]"
#define SCHEDULED(schedule)                                                              \
    "{apiVersion: batch/v1, kind: CronJob, metadata: {name: c}, spec: {jobTemplate: "    \
    "{spec: {template: {spec: {containers: [{name: c, image: i}]}}}}, "                  \
    "schedule: '" schedule "'}}"
#define NAMED_PORT "ports: [{name: web, containerPort: 80}]"
#define EMPTY_SUBPATH(user)                                                              \
    POD("securityContext: {runAsUser: " user "}, volumes: [name: v]",                    \
        "volumeMounts: [{name: v, mountPath: /v, subPath: s}]")
#define EMPTY_PARTS(other)                                                               \
    POD("securityContext: {runAsUser: 1}, volumes: [name: v]",                           \
        "volumeMounts: [{name: v, mountPath: /v, subPath: s}, "                          \
        "{name: v, mountPath: /w, subPath: '" other "'}]")
#define ADOPTED(name, spec)                                                              \
    WORKLOAD("StatefulSet", "", "volumeClaimTemplates: [metadata: {name: d}]",           \
             "initContainers: [{name: i, image: i, "                                     \
             "volumeMounts: [{name: d, mountPath: /d}]}]")                               \
    "---\n{kind: PersistentVolumeClaim, metadata: {name: " name "}, spec: {" spec "}}"
#define AWAITED(check)                                                                   \
    SERVICE("depends_on: {b: {condition: service_healthy}}}, b: {image: b:1, "           \
            "healthcheck: {" check "}")
#define RETRIED(init)                                                                    \
    WORKLOAD("Job", "", "",                                                              \
             "restartPolicy: Never, initContainers: [{name: i, image: i, " init "}]")
#define HOST_PORT "ports: [{containerPort: 80, hostPort: 81, hostIP: 10.0.0.1}]"
#define MERGED(fields) POD("", "securityContext: {" fields "}")
#define UPDATED(strategy) WORKLOAD("StatefulSet", "", "updateStrategy: " strategy, "")

static const struct {
    const char *yaml;
    enum import_severity severity;
    const char *parts[5]; /* of the result; a part that begins with '!' must be missing */
} cases[] = {
    { SERVICE(""), IMPORT_CHANGED, { "hostname = \"c", "-${NOMAD_ALLOC_INDEX}" } },
    { SERVICE(""), IMPORT_CHANGED, { "not the ID of the container" } },
    { SERVICE(""), IMPORT_CHANGED, { "!-detach" } },
    { POD("volumes: [{name: v, persistentVolumeClaim: {claimName: c, readOnly: true}}]",
          "volumeMounts: [{name: v, mountPath: /v}]")
      "---\n{kind: PersistentVolumeClaim, metadata: {name: c}}",
      IMPORT_CHANGED,
      { "read_only", "!require_mounts_below" } },
    { SERVICE("deploy: {x-a: 1}, healthcheck: {test: t, x-b: 1}, "
              "volumes: [{type: tmpfs, target: /t, x-c: 1}], "
              "ports: [{target: 80, published: 80, x-d: 1}]"),
      IMPORT_CHANGED,
      { "check {" } },
    { ADOPTED("d-w-0", "volumeName: old"), IMPORT_DATA, { "[new-storage]" } },
    { ADOPTED("d-w-0", "accessModes: [ReadWriteOnce]"), IMPORT_CHANGED, { NULL } },
    { ADOPTED("d-w-1", "volumeName: old"), IMPORT_CHANGED, { "uses these values" } },
    { WORKLOAD("Job", "", "backoffLimit: 0",
               "initContainers: [{name: i, image: i, restartPolicy: Always}]"),
      IMPORT_DATA,
      { "mode = \"delay\"", "reschedule { attempts = 0" } },
    { WORKLOAD("DaemonSet", "", "", "nodeName: n, dnsConfig: {searches: [a]}"),
      IMPORT_ACCESS,
      { "After each import, add", "After each import, set", "!Remove the field" } },
    { POD("volumes: [name: v]", "volumeMounts: [{name: v, mountPath: /v, readOnly: y}]"),
      IMPORT_ACCESS,
      { "all instances share them" } },
    { POD("nodeName: '', dnsConfig: {options: [name: a]}", ""),
      IMPORT_CHANGED,
      { "!accept this risk" } },
    { SERVICE("volumes: [{type: bind, source: /x, target: /x, read_only: true, "
              "bind: {create_host_path: false}}]"),
      IMPORT_SETUP,
      { "must exist on the node" } },
    { AWAITED("test: [NONE]"), IMPORT_DATA, { "[health-of-image]" } },
    { AWAITED("test: t, disable: true"), IMPORT_DATA, { "[health-of-image]" } },
    { AWAITED("test: t, disable: false"), IMPORT_CHANGED, { "check {" } },
    { SERVICE("restart: on-failure, healthcheck: {test: [NONE]}"),
      IMPORT_DATA,
      { "[endless-work]" } },
    { RETRIED(""), IMPORT_CHANGED, { "restarts only the failed" } },
    { RETRIED("restartPolicy: Always"),
      IMPORT_DATA,
      { "!restarts only the failed", "repeats the work of all containers" } },
    { RETRIED(HOST_PORT), IMPORT_CHANGED, { "are not published", "!static" } },
    { RETRIED("restartPolicy: Always, " HOST_PORT), IMPORT_DATA, { "static = 81" } },
    { POD("", "") "---\n{apiVersion: a.example/v1, kind: service, metadata: {name: d}}",
      IMPORT_UNKNOWN,
      { "service/d" } },
    { SERVICE("volumes_from: [b]"), IMPORT_DATA, { "anonymous volume a name" } },
    { SERVICE("extends: b"), IMPORT_INVALID, { "-f FILE" } },
    { SERVICE("ports: !reset []"), IMPORT_INVALID, { "compose config", "!Remove the" } },
    { SERVICE("ports: !override [80]"), IMPORT_INVALID, { "Do not remove the tag" } },
    { SERVICE("label_file: [/labels]"), IMPORT_INVALID, { "compose config" } },
    { SERVICE("user: '5', <<: {user: '6'}"), IMPORT_CHANGED, { "user = \"5\"" } },
    { MERGED("runAsUser: 0, <<: {runAsUser: 5}"),
      IMPORT_UNKNOWN,
      { "[merge-order]", "securityContext.runAsUser" } },
    { MERGED("<<: {runAsUser: 0, <<: {runAsUser: 5}}"),
      IMPORT_UNKNOWN,
      { "[merge-order]" } },
    { MERGED("<<: {runAsUser: 5}, runAsUser: 6"), IMPORT_CHANGED, { "user = \"6\"" } },
    { MERGED("runAsUser: 5, <<: {runAsUser: 5, runAsGroup: 6}"),
      IMPORT_CHANGED,
      { "user = \"5:6\"" } },
    { MERGED("<<: [{runAsUser: 5, <<: {runAsGroup: 6}}, {runAsUser: 7}]"),
      IMPORT_CHANGED,
      { "user = \"5:6\"" } },
    { SERVICE("environment: ['URL:pg://u:private@h?ssl=1']"),
      IMPORT_INVALID,
      { "NAME=VALUE", "!private" } },
    { SERVICE("environment: ['URL:u:private@h?x=${X}']"),
      IMPORT_INVALID,
      { "NAME=VALUE", "!private" } },
    { SERVICE("environment: ['DSN u:private@tcp(h)/d?tls=true']"),
      IMPORT_INVALID,
      { "NAME=VALUE", "!private" } },
    { SERVICE("labels: ['hook:h/private?x=1']"), IMPORT_INVALID, { "!private" } },
    { SERVICE("environment: ['npm_config_@a:registry=b', 'A:b/c.d-e:0=f']"),
      IMPORT_CHANGED,
      { "\"npm_config_@a:registry\" = ", "\"A:b/c.d-e:0\" = " } },
    { SERVICE("environment: {'A:b@c': d}"), IMPORT_CHANGED, { "\"A:b@c\" = " } },
    { SERVICE("environment: ['PW=abc$PRIVATE', 'A=${B:-c$PRIVATE}', 'D=e${SHOWN}']"),
      IMPORT_CHANGED,
      { "!PRIVATE", "lines with a $", "for it: SHOWN" } },
    { SERVICE("environment: [PW=$DB_PASSWORD, FOO]"), IMPORT_CHANGED, { "job \"" } },
    { SERVICE("environment: {PW: ab,hunter}"), IMPORT_INVALID, { "in quotes" } },
    { SERVICE("") "networks: {default: {driver_opts: {key: k1, parent: eth0}, "
                  "labels: [pw=k2]}}",
      IMPORT_CHANGED,
      { "needs: docker network create --opt=... --opt=parent=eth0 --label=... shop_",
        "--opt=key=k1 --opt=parent=eth0 --label=pw=k2 shop_" } },
    { SERVICE("environment: [A=b], volumes: ['/:/node:ro']"),
      IMPORT_ACCESS,
      { "[values-mounted]" } },
    { SERVICE("labels: {pw: ab,hunter}"), IMPORT_INVALID, { "in quotes" } },
    { POD("", "env: [{name: PW, value: ab,hunter}]"), IMPORT_INVALID, { "in quotes" } },
    { SERVICE("environment: {PW: ab, hunter}"), IMPORT_INVALID, { "in quotes" } },
    { SERVICE("labels: { pw: ab, hunter }"), IMPORT_INVALID, { "in quotes" } },
    { SECRET("stringData: {PW: ab, hunter, A: b}"), IMPORT_INVALID, { "in quotes" } },
    { SERVICE("environment: {FOO,BAR, A: b,C: d, E: , F: 'g',H, I: j,K: null}"),
      IMPORT_CHANGED,
      { "environment.BAR" } },
    { POD("", "env: [name: PW=hunter]"), IMPORT_INVALID, { "part of its value" } },
    { POD("", "env: [name: 'PW:hunter']"), IMPORT_INVALID, { "part of its value" } },
    { SECRET("stringData: {'PW:hunter'}"), IMPORT_INVALID, { "part of its value" } },
    { POD("", "env: [name: A, {name: 'Log:Level', value: ''}]"),
      IMPORT_CHANGED,
      { "\"Log:Level\" = " } },
    { SECRET_FILE("0110"), IMPORT_CHANGED, { "cannot execute" } },
    { SECRET_FILE("0666"), IMPORT_CHANGED, { "!cannot execute" } },
    { SERVICE("secrets: [{source: s, mode: 0555}]") "secrets: {s: {external: true}}",
      IMPORT_SETUP,
      { "cannot execute" } },
    { SERVICE("environment: ['KEY: private==']"), IMPORT_INVALID, { "!private" } },
    { SERVICE("environment: {'KEY:private': null}"), IMPORT_CHANGED, { "!private" } },
    { SERVICE("environment: ['Log:Level=1']"), IMPORT_CHANGED, { "\"Log:Level\"" } },
    { SERVICE(""), IMPORT_CHANGED, { "!resolves names only at its start" } },
    { SERVICE("}, b: {image: b:1"),
      IMPORT_CHANGED,
      { "resolves names only at its start" } },
    { SERVICE("user: '5', volumes: [/d]"),
      IMPORT_CHANGED,
      { "uid = \"5\"", "DAC_OVERRIDE to write. file.yaml:1: services.a.volumes.0" } },
    { SERVICE("user: '5', volumes: ['./new:/d']"), IMPORT_CHANGED, { "DAC_OVERRIDE" } },
    { SERVICE("user: '0', volumes: [/d]"), IMPORT_CHANGED, { "!DAC_OVERRIDE" } },
    { SERVICE("pids_limit: 0, deploy: {resources: {limits: {pids: 9}}}"),
      IMPORT_CHANGED,
      { "pids_limit = 9" } },
    { CLAIM("standard"), IMPORT_CHANGED, { "require_mounts_below = [\"/v\"]" } },
    { HOST_PATH("", ""), IMPORT_DATA, { "require_mounts_below = [\"/v\"]" } },
    { POD("", ""), IMPORT_CHANGED, { "!VOLUME of an image" } },
    { WORKLOAD("Job", "", "",
               "initContainers: [{name: s, image: s, restartPolicy: Always}]"),
      IMPORT_DATA,
      { "a retry repeats its work" } },
    { SERVICE(""),
      IMPORT_CHANGED,
      { "keep their old version", "later jobs", "after the garbage collection" } },
    { SERVICE("restart: always}, b: {image: b:1, restart: always, "
              "network_mode: 'service:a'"),
      IMPORT_CHANGED,
      { "-force-reschedule JOB'. file.yaml:1: services.a " } },
    { POD("initContainers: [{name: s, image: s, restartPolicy: Always}]", ""),
      IMPORT_CHANGED,
      { "-force-reschedule JOB'. file.yaml:4: Pod/p.spec.containers.0 " } },
    { SERVICE("}, b: {image: b:1, network_mode: 'service:a'"),
      IMPORT_CHANGED,
      { "!-force-reschedule" } },
    { SERVICE("}, b: {image: b:1, links: [a]"),
      IMPORT_CHANGED,
      { "dependency is updated. file.yaml:1: services.b.links.0" } },
    { SERVICE("volumes: ['/srv/u\xcc\x88:/d:ro']"), IMPORT_DATA, { "volumes of a" } },
    { SERVICE("environment: {u\xcc\x88: 1}"), IMPORT_DATA, { "env of a" } },
    { SERVICE("volumes: ['/srv/\xc3\xbc:/d:ro']"), IMPORT_SETUP, { "!NFC" } },
    { SERVICE("volumes: [{type: volume, target: /d, volume: {subpath: a}}]"),
      IMPORT_DATA,
      { "a whole volume instead of its subpath" } },
    { SERVICE("healthcheck: {test: t}}, init: {image: a:1, restart: 'no'"),
      IMPORT_CHANGED,
      { "-detach to the command for shop ", "!for shop-init" } },
    { WORKLOAD("DaemonSet", "", "", "") "---\n" POD("", ""),
      IMPORT_CHANGED,
      { "-detach to the command for shop-file-w ", "!for shop-file " } },
    { WORKLOAD("Job", "", "", "") "---\n" POD("", ""), IMPORT_CHANGED, { "!-detach" } },
    { SELECTED("", "", ""),
      IMPORT_CHANGED,
      { "is now default file.yaml:1: Pod/p file.yaml:3: Service/s" } },
    { SELECTED("", "namespace: live", ""),
      IMPORT_CHANGED,
      { "is now live file.yaml:1: Pod/p", "s.live.svc.cluster.local" } },
    { WORKLOAD("Job", "namespace: live", "", ""), IMPORT_CHANGED, { "!no namespace" } },
    { WORKLOAD("Job", "", "activeDeadlineSeconds: 9", ""),
      IMPORT_CHANGED,
      { "status complete", "spec.activeDeadlineSeconds" } },
    { WORKLOAD("Job", "", "activeDeadlineSeconds: 0", ""),
      IMPORT_INVALID,
      { "above 0", "spec.activeDeadlineSeconds" } },
    { WORKLOAD("Job", "", "activeDeadlineSeconds: -1", ""),
      IMPORT_INVALID,
      { "above 0", "!Write 0" } },
    { WORKLOAD("Job", "", "activeDeadlineSeconds: 9999999999", ""),
      IMPORT_INVALID,
      { "to 2147483647", "!above 0" } },
    { SELECTED("", "labels: {a.test/pool: inner}",
               "type: LoadBalancer, ports: [port: 1]"),
      IMPORT_ACCESS,
      { "[internal-balancer]", "labels.a.test/pool" } },
    { SELECTED("", "labels: {a: b, app.kubernetes.io/name: a}",
               "type: LoadBalancer, ports: [port: 1]"),
      IMPORT_CHANGED,
      { "static = 1" } },
    { WORKLOAD("StatefulSet", "", "serviceName: s", ""),
      IMPORT_CHANGED,
      { "have no domain", "spec.serviceName" } },
    { POD("hostNetwork: true", "ports: [containerPort: 53]"),
      IMPORT_CHANGED,
      { "static = 53" } },
    { POD("securityContext: {fsGroup: 0}, volumes: [{name: v, persistentVolumeClaim: "
          "{claimName: c}}]",
          "volumeMounts: [{name: v, mountPath: /v}]"),
      IMPORT_DATA,
      { "0775" } },
    { SERVICE("environment: {A: &a !!str 010, B: ! 011, C: &five 012, D: !!int '013'}"),
      IMPORT_CHANGED,
      { "= \"010\" B_", "= \"011\" C_", "= \"10\" D_", "= \"11\" }" } },
    { SECRET("stringData: {a: !!str  010}"), IMPORT_CHANGED, { "= \"010\"" } },
    { SERVICE("environment: [A=first, AB=other, A]"),
      IMPORT_CHANGED,
      { "!\"first\"", "\"other\"" } },
    { SERVICE("devices: [/dev/a, '/dev/b:/dev/c', '/dev/d:/dev/a:r', {source: /dev/e, "
              "target: /dev/c}]"),
      IMPORT_SETUP,
      { "!host_path = \"/dev/a", "!/dev/b", "/dev/d", "/dev/e" } },
    { SERVICE("env_file: [missing, {path: missing, required: false}]"),
      IMPORT_CHANGED,
      { "job \"" } },
    { SERVICE("extra_hosts: ['h=10.0.0.1,[::1]']"),
      IMPORT_CHANGED,
      { "[\"h:10.0.0.1\", \"h:::1\"]" } },
    { SERVICE("extra_hosts: {h: [10.0.0.1, '[::1]'], i: 10.0.0.2}"),
      IMPORT_CHANGED,
      { "[\"h:10.0.0.1\", \"h:::1\", \"i:10.0.0.2\"]" } },
    { SERVICE("extra_hosts: {h: [[10.0.0.1]]}"), IMPORT_INVALID, { "NAME=ADDRESS" } },
    { POD("hostNetwork: true, hostname: h", ""),
      IMPORT_CHANGED,
      { "!hostname = ", "or with hostNetwork" } },
    { POD("hostname: h", ""), IMPORT_CHANGED, { "hostname = \"h\"" } },
    { POD("", "}, {name: d, image: d"), IMPORT_CHANGED, { "work without a network" } },
    { SERVICE("}, b: {image: b:1, network_mode: 'service:a'"),
      IMPORT_CHANGED,
      { "work without a network" } },
    { SERVICE("ports: ['8500:8500']"), IMPORT_CHANGED, { "protected.ports" } },
    { SERVICE("ports: ['1:1', '51820:51820/udp']"),
      IMPORT_SETUP,
      { "Publish a lower port", "services.a.ports.1" } },
    { SERVICE("ports: ['32767:50051', '61000:1', 51820]"), IMPORT_CHANGED, { "!lower" } },
    { POD("hostNetwork: true", "ports: [containerPort: 50051]"),
      IMPORT_SETUP,
      { "Publish a lower port" } },
    { SELECTED("", "", "type: LoadBalancer, ports: [port: 50051]"),
      IMPORT_SETUP,
      { "Publish a lower port", "spec.ports.0" } },
    { INGRESS("{tls: [secretName: s], " PATH_RULE("/") "}"),
      IMPORT_ACCESS,
      { "redirects all HTTP requests" } },
    { TWO_ROUTES("/", "", "/a"), IMPORT_ACCESS, { "[route-fallback]" } },
    { TWO_ROUTES_WITH("Always", "/", "", "/a"), IMPORT_ACCESS, { "![route-fallback]" } },
    { TWO_ROUTES("/a/", "", "/a/b"), IMPORT_ACCESS, { "[route-fallback]" } },
    { TWO_ROUTES("/a", "", "/ab"), IMPORT_ACCESS, { "![route-fallback]" } },
    { TWO_ROUTES("/", "", "/"), IMPORT_ACCESS, { "![route-fallback]" } },
    { TWO_ROUTES("/", "", "/*"), IMPORT_ACCESS, { "[route-conflict]" } },
    { TWO_ROUTES("/a", "", "/a/"), IMPORT_ACCESS, { "[route-conflict]" } },
    { TWO_ROUTES("/", "", "/a"), IMPORT_ACCESS, { "![route-conflict]" } },
    { TWO_ROUTES("/", "a.test", "/"), IMPORT_ACCESS, { "![route-conflict]" } },
    { INGRESS("{backend: " BACKEND ", " PATH_RULE("/") "}"),
      IMPORT_ACCESS,
      { "![route-conflict]" } },
    { "services: {a: {" ROUTED("s") "}, b: {" ROUTED("t") "}}",
      IMPORT_ACCESS,
      { "other hosts. file.yaml:1: services.a.labels file.yaml:1: services.b.labels" } },
    { "services: {a: {" ROUTED("s") "}, b: {" ROUTED("s") "}}",
      IMPORT_ACCESS,
      { "![route-conflict]" } },
    { ROUTED_IN("n", "internal: true"),
      IMPORT_CHANGED,
      { "not internal", "!ingress {" } },
    { ROUTED_IN("n", "driver: macvlan"),
      IMPORT_CHANGED,
      { "not internal", "!ingress {" } },
    { ROUTED_IN("n, default", "internal: true"), IMPORT_ACCESS, { "ingress {" } },
    { ROUTED_IN("n", "external: true"), IMPORT_ACCESS, { "ingress {" } },
    { "services: {a: {" ROUTED("s") ", network_mode: 'service:b'}, b: {image: b:1}}",
      IMPORT_ACCESS,
      { "ingress {" } },
    { TRAEFIK("Host(`a.test`)", "'traefik.http.routers.r.tls.domains[0].main=a.test'"),
      IMPORT_ACCESS,
      { "tls = \"acme\"" } },
    { TWO_ROUTES("/", "*.a.test", "/"), IMPORT_ACCESS, { "Write the block yourself" } },
    { SERVICE("devices: [nvidia.com/gpu=all, {source: a.b/c=0, target: a.b/c=0}]"),
      IMPORT_CHANGED,
      { "CDI name", "services.a.devices.1", "!host_path" } },
    { TWO_ROUTES("/", "a.test", "/a"), IMPORT_ACCESS, { "![route-fallback]" } },
    { INGRESS("{backend: " BACKEND ", " PATH_RULE("/a") "}"),
      IMPORT_ACCESS,
      { "![route-fallback]" } },
    { SERVICE("profiles: [two]}, b: {image: b, profiles: ['']"),
      IMPORT_CHANGED,
      { "group \"a\"", "!group \"b\"" } },
    { SERVICE("network_mode: host"), IMPORT_CHANGED, { "!hostname =" } },
    { SERVICE("uts: host"), IMPORT_SETUP, { "!hostname =" } },
    { BESIDE_DATA("image: b"), IMPORT_DATA, { "[image-upgrade]" } },
    { BESIDE_DATA("image: 'b:stable', pull_policy: always"),
      IMPORT_DATA,
      { "[image-upgrade]", "force_pull" } },
    { BESIDE_DATA("image: 'b:latest@sha256:0', pull_policy: always"),
      IMPORT_CHANGED,
      { "!can upgrade" } },
    { SERVICE("pull_policy: always"), IMPORT_CHANGED, { "can upgrade" } },
    { CLAIM("standard") "\n---\n{kind: Pod, metadata: {name: q}, spec: {containers: "
                        "[{name: c, image: c, imagePullPolicy: IfNotPresent}]}}",
      IMPORT_DATA,
      { "[image-upgrade]" } },
    { BESIDE_DATA("image: 'elasticsearch:7'"), IMPORT_DATA, { "[container-data]" } },
    { BESIDE_DATA("image: 'grafana/grafana:9', volumes: [/var/lib/grafana/plugins]"),
      IMPORT_DATA,
      { "[container-data]", "require_mounts" } },
    { BESIDE_DATA("image: 'a.test/mssql/server:1', volumes: [/var/opt/mssql/]"),
      IMPORT_CHANGED,
      { "shop_b-var-opt-mssql" } },
    { POD("dnsConfig: {nameservers: [10.0.0.1]}", ""),
      IMPORT_ACCESS,
      { "[name-servers]" } },
    { POD("dnsConfig: {searches: [a]}", ""), IMPORT_ACCESS, { "[name-servers]" } },
    { POD("dnsConfig: {options: [name: ndots]}", ""), IMPORT_CHANGED, { "dnsConfig" } },
    { POD("affinity: {podAntiAffinity: {requiredDuringScheduling: [a]}}", ""),
      IMPORT_ACCESS,
      { "[all-nodes]" } },
    { SELECTED("", "", "type: NodePort, ipFamilies: [IPv6], ports: [port: 1]"),
      IMPORT_ACCESS,
      { "[ipv6-port]" } },
    { BALANCER("", "selector: {app: w}, ipFamilies: [IPv6, IPv4]"),
      IMPORT_CHANGED,
      { "ipFamilies" } },
    { SELECTED("", "annotations: {a/b: c}", "type: NodePort, ports: [port: 1]"),
      IMPORT_ACCESS,
      { "[internal-balancer]" } },
    { SELECTED("}, {name: login, image: l", "", REMAPPED),
      IMPORT_ACCESS,
      { "[other-port]" } },
    { SELECTED("ports: [containerPort: 1]", "", REMAPPED),
      IMPORT_ACCESS,
      { "[other-port]" } },
    { SELECTED("", "", "ports: [{port: 1, targetPort: 2}, {port: 3, targetPort: 1}]"),
      IMPORT_ACCESS,
      { "[other-port]" } },
    { SELECTED("ports: [containerPort: 2]", "", REMAPPED),
      IMPORT_SETUP,
      { "2 instead of 1" } },
    { CLAIM("encrypted"), IMPORT_DATA, { "[new-storage]" } },
    { CLAIM("local-path"), IMPORT_CHANGED, { "storageClassName" } },
    { POD("", "envFrom: [configMapRef: {name: m, optional: true}]"),
      IMPORT_ACCESS,
      { "[optional-source]" } },
    { POD("", "env: [{name: A, valueFrom: {fieldRef: {fieldPath: metadata.labels}}}]"),
      IMPORT_DATA,
      { "[pod-identity]" } },
    { WORKLOAD("StatefulSet", "", "replicas: 2", ""),
      IMPORT_DATA,
      { "[stateful-order]" } },
    { WORKLOAD("StatefulSet", "", "replicas: 2, podManagementPolicy: Parallel", ""),
      IMPORT_CHANGED,
      { "their numbers" } },
    { POD("initContainers: [{name: s, image: s, restartPolicy: Always, "
          "startupProbe: {exec: {command: [a]}}}]",
          ""),
      IMPORT_DATA,
      { "[sidecar-order]" } },
    { SERVICE("depends_on: {b: {condition: service_healthy}}}, b: {image: b"),
      IMPORT_DATA,
      { "[health-of-image]" } },
    { SERVICE("external_links: ['live:db']"), IMPORT_DATA, { "[ambiguous-name]" } },
    { SERVICE("oom_kill_disable: true"), IMPORT_DATA, { "[memory-kill]" } },
    { SERVICE("volumes: ['d:/d']") "volumes: {d: {name: d, labels: [backup]}}",
      IMPORT_DATA,
      { "[volume-labels]" } },
    { POD("hostUsers: true",
          "lifecycle: {}, securityContext: {procMount: Default, seLinuxOptions: {}}"),
      IMPORT_CHANGED,
      { "procMount" } },
    { TRAEFIK("Host(`a.test`)", "]}, t: {image: 'traefik@sha256:0', labels: ["),
      IMPORT_CHANGED,
      { "!ingress {" } },
    { SERVICE("ports: ['[::]:1:1']"), IMPORT_ACCESS, { "[ipv6-port]" } },
    { SERVICE("annotations: [a=b]"), IMPORT_ACCESS, { "[confinement]" } },
    { SERVICE("networks: {default: {mac_address: a}}"),
      IMPORT_ACCESS,
      { "[fixed-address]" } },
    { BACKUP("e", "e: {external: true, name: shop_d}"),
      IMPORT_DATA,
      { "[split-volume]" } },
    { BACKUP("/var/lib/docker/volumes/", ""), IMPORT_DATA, { "[split-volume]" } },
    { BACKUP("/disk/volumes/shop_d/_data/a", ""), IMPORT_DATA, { "[split-volume]" } },
    { BACKUP("e", "e: {external: true}"),
      IMPORT_DATA,
      { "![split-volume]", "[external-volume]" } },
    { OBJECT("Secret", "annotations: {novel.io/inject: a}"),
      IMPORT_UNKNOWN,
      { "[controller]" } },
    { OBJECT("Namespace", "labels: {novel.io/a: b}"), IMPORT_ACCESS, { "[policies]" } },
    { OBJECT("Namespace", "labels: {kubernetes.io/metadata.name: o}"),
      IMPORT_CHANGED,
      { "Namespace/o" } },
    { WORKLOAD("Deployment", "annotations: {helm.sh/hook: test}", "", ""),
      IMPORT_DATA,
      { "[hook-job]" } },
    { WORKLOAD("Job", "annotations: {argocd.argoproj.io/sync-wave: a}", "", ""),
      IMPORT_UNKNOWN,
      { "[controller]" } },
    { POD("", "env: [{name: A, valueFrom: {novelRef: {key: a}}}]"),
      IMPORT_UNKNOWN,
      { "novelRef" } },
    { POD("", "env: [{name: A, valueFrom: {resourceFieldRef: {resource: a}}}]"),
      IMPORT_CHANGED,
      { "are not set" } },
    { POD("nodeSelector: {zone: inner}", ""), IMPORT_ACCESS, { "[all-nodes]" } },
    { POD("affinity: {nodeAffinity: {requiredDuringScheduling: a}}", ""),
      IMPORT_ACCESS,
      { "[all-nodes]" } },
    { POD("", "resources: {limits: {ephemeral-storage: 1}}"),
      IMPORT_ACCESS,
      { "[limits]" } },
    { POD("volumes: [{name: v, emptyDir: {sizeLimit: 1}}]",
          "volumeMounts: [{name: v, mountPath: /v}]"),
      IMPORT_ACCESS,
      { "[limits]" } },
    { HOST_PATH("replicas: 2", ""), IMPORT_DATA, { "[merged-nodes]" } },
    { HOST_PATH("", "nodeName: n"), IMPORT_ACCESS, { "[merged-nodes]" } },
    { HOST_PATH("", ""), IMPORT_DATA, { "![merged-nodes]" } },
    { SERVICE("volumes: ['./d:/d', 'v:/v:ro']") "volumes: {v: {driver_opts: "
                                                "{o: bind, device: ./d}}}",
      IMPORT_DATA,
      { "shop/d:/d:rw" } },
    { SERVICE("volumes: ['d:/d']}, b: {image: b:1, "
              "volumes: ['e:/d']") "volumes: {d: , e: {name: shop_d}}",
      IMPORT_CHANGED,
      { "still empty" } },
    { SECRET("stringdata: {A: b}"), IMPORT_UNKNOWN, { "s.stringdata" } },
    { SECRET("stringData: {A: b}, sops: {mac: c}"), IMPORT_UNKNOWN, { "s.sops" } },
    { SECRET("stringData: {A: b}, data: {A: Yg==}, type: Opaque"),
      IMPORT_CHANGED,
      { "s.data" } },
    { ANNOTATED("novel.io/a: b"), IMPORT_ACCESS, { "[confinement]" } },
    { ANNOTATED("io.kubernetes.cri.untrusted-workload: a"), IMPORT_ACCESS, { "sandb" } },
    { ANNOTATED("prometheus.io/port: a, note: b"), IMPORT_CHANGED, { "No controller" } },
    { POD("", "") "---\n{kind: Namespace, metadata: {name: n, labels: "
                  "{pod-security.kubernetes.io/enforce: restricted, a: b}}}",
      IMPORT_ACCESS,
      { "[policies]" } },
    { UPDATED("{type: OnDelete}"), IMPORT_DATA, { "[held-update]" } },
    { UPDATED("{rollingUpdate: {partition: 1}}"), IMPORT_DATA, { "[held-update]" } },
    { UPDATED("{type: RollingUpdate, rollingUpdate: {partition: 0}}"),
      IMPORT_CHANGED,
      { "updateStrategy" } },
    { WORKLOAD("Job", "", "}, status: {succeeded: 1", ""), IMPORT_DATA, { "job-again" } },
    { WORKLOAD("Job", "", "}, status: {", ""), IMPORT_CHANGED, { "w.status" } },
    { SERVICE("networks: {default: , n: {gw_priority: 1}}") "networks: {n: }",
      IMPORT_ACCESS,
      { "[default-route]", "another order" } },
    { SERVICE("expose: [1], environment: [A]"),
      IMPORT_CHANGED,
      { "Docker does not list", "value of the image" } },
    { POD("volumes: [{name: v, emptyDir: {medium: Memory}}]",
          "volumeMounts: [{name: v, mountPath: /v}]"),
      IMPORT_CHANGED,
      { "mode = 1023", "old runc" } },
    { POD("", "ports: [{name: h, containerPort: 1}]}, {name: d, image: d, ports: "
              "[{name: h, containerPort: 2}], livenessProbe: {tcpSocket: {port: h}}"),
      IMPORT_INVALID,
      { "Two ports" } },
    { POD("", "securityContext: {capabilities: {add: [CAP_CHOWN], drop: [CHOWN]}}"),
      IMPORT_INVALID,
      { "prefix CAP_" } },
    { SERVICE("labels: [traefik.enable=true]"), IMPORT_CHANGED, { "have no rule" } },
    { SERVICE("environment: {A=b}"), IMPORT_INVALID, { "contain its value" } },
    { SERVICE("environment: ['A:Yg==']"), IMPORT_INVALID, { "contain its value" } },
    { SERVICE("environment: ['A:aHVudGU=']"), IMPORT_INVALID, { "contain its value" } },
    { SERVICE("environment: ['Db:Default=${X}', 'A:B:Level=']"),
      IMPORT_CHANGED,
      { "\"Db:Default\" = ", "\"A:B:Level\" = " } },
    { SERVICE("environment: ['Smtp:Address=', 'A:Url=', 'A:Dns=', 'A:options=']"),
      IMPORT_CHANGED,
      { "\"Smtp:Address\" = ", "\"A:options\" = " } },
    { SERVICE("environment: ['Smtp:FromAddress=${X}']"),
      IMPORT_CHANGED,
      { "\"Smtp:FromAddress\" = " } },
    /* The base64 of a text, of five random bytes, and of eight bytes. */
    { SERVICE("environment: ['A:Zmluamk=']"), IMPORT_INVALID, { "contain its value" } },
    { SERVICE("environment: ['A:qZxKpLw=']"), IMPORT_INVALID, { "contain its value" } },
    { SERVICE("environment: ['A:Qzxkplwrtbs=']"), IMPORT_INVALID, { "use a map" } },
    { SERVICE("labels: ['a: b']"), IMPORT_INVALID, { "contain its value" } },
    { SERVICE("labels: ['a:b']"), IMPORT_INVALID, { "contain its value" } },
    { SERVICE("environment: ['A:B=c', 'D hunter'], labels: {'e:f': ''}"),
      IMPORT_CHANGED,
      { "\"A:B\" = ", "\"e:f\" = ", "!hunter" } },
    { "services: {_a: {image: a:1}}", IMPORT_CHANGED, { "task \"task_a\"" } },
    { SERVICE("environment: {A: 0o9}"), IMPORT_CHANGED, { "\"0o9\"" } },
    { "# license\n---\nservices: {a: {image: 'a:${TAG}'}}\n---\n# end\n",
      IMPORT_CHANGED,
      { "image = \"a:7\"", "docker network create shop_default.nomad" } },
    { SERVICE("ports: ['127.0.0.1:90:91/udp', '5000-5001:6000-6001', 99]"),
      IMPORT_SETUP,
      { "static = 90 host_network = \"loopback\"", "static = 5001 to = 6001",
        "port \"p99\" { to = 99" } },
    { SERVICE("stop_grace_period: 0s"), IMPORT_CHANGED, { "kill_timeout = \"1ms\"" } },
    { SERVICE("security_opt: [systempaths=unconfined]"),
      IMPORT_INVALID,
      { "Remove the option" } },
    { SERVICE("security_opt: ['seccomp:builtin']"),
      IMPORT_INVALID,
      { "Remove the option" } },
    { SERVICE("security_opt: ['no-new-privileges:false']"),
      IMPORT_SETUP,
      { "allow_security_opts" } },
    { SERVICE("logging: {driver: loki}"),
      IMPORT_CHANGED,
      { "allow_log_drivers", "a.logging" } },
    { SERVICE("build: a"), IMPORT_SETUP, { "gc { image = false }" } },
    { SERVICE("network_mode: shop_default"), IMPORT_SETUP, { "Remove the original" } },
    { POD("", "") "---\n" BALANCER("", "selector: {app: w}"),
      IMPORT_CHANGED,
      { "create shop-file_default.nomad" } },
    { SERVICE("secrets: [s], configs: [c]") "secrets: {s: {file: s}}\nconfigs: {c: "
                                            "{file: /c}}",
      IMPORT_SETUP,
      { "source = \"/nonexistent/shop/s\"", "source = \"/c\"", "!volumes = " } },
    { POD("volumes: [{name: v, hostPath: {path: /srv, type: Directory}}]",
          "volumeMounts: [{name: v, mountPath: /v}]"),
      IMPORT_DATA,
      { "source = \"/srv\"", "!volumes = " } },
    { POD("volumes: [{name: v, hostPath: {path: /srv}}]",
          "volumeMounts: [{name: v, mountPath: /v, subPath: a}]"),
      IMPORT_ACCESS,
      { "[host-subpath]" } },
    { SERVICE("stop_signal: term"), IMPORT_CHANGED, { "kill_signal = \"SIGTERM\"" } },
    { SERVICE("stop_signal: SIGRTMIN+3"), IMPORT_INVALID, { "No node offers" } },
    { SERVICE("entrypoint: ''"), IMPORT_CHANGED, { "entrypoint = []" } },
    { SERVICE("deploy: {restart_policy: {delay: 5s}}"),
      IMPORT_INVALID,
      { "Set condition" } },
    { SERVICE("restart: 'no', deploy: {restart_policy: {condition: any}}"),
      IMPORT_CHANGED,
      { "type = \"service\"" } },
    { SERVICE("links: ['b:db']}, b: {image: b"),
      IMPORT_CHANGED,
      { "\"db\"", "links.0" } },
    { SERVICE("links: ['b:db']}, b: {image: b}, DB: {image: b"),
      IMPORT_DATA,
      { "[ambiguous-name]" } },
    { SERVICE("links: ['b:db']}, b: {image: b}, c: {image: c, links: ['d:db']}, d: "
              "{image: d"),
      IMPORT_DATA,
      { "[ambiguous-name]" } },
    { SERVICE("networks: {default: {aliases: [db]}, n: {}}") "networks: {n: {external: "
                                                             "true}}",
      IMPORT_DATA,
      { "[ambiguous-name]" } },
    { SERVICE("networks: {default: {}, n: {aliases: [db]}}") "networks: {n: {external: "
                                                             "true}}",
      IMPORT_SETUP,
      { "n.aliases.0" } },
    { SERVICE("networks: {default: {aliases: [b]}}}, b: {image: b"),
      IMPORT_CHANGED,
      { "!These aliases" } },
    { POD("hostname: w", "") "---\n" BALANCER("", "selector: {app: w}"),
      IMPORT_DATA,
      { "[ambiguous-name]" } },
    { POD("volumes: [{name: v, configMap: {name: m, optional: true}}, name: w]",
          "volumeMounts: [{name: v, mountPath: /v/}, {name: w, mountPath: /v/w}]"),
      IMPORT_ACCESS,
      { "v-0/w/.mount" } },
    { POD("volumes: [{name: v, configMap: {name: m, optional: true}}, name: w]",
          "volumeMounts: [{name: v, mountPath: /v}, {name: w, mountPath: /v/w, subPath: "
          "a}]"),
      IMPORT_INVALID,
      { "inside of a ConfigMap" } },
    { SERVICE("stop_signal: 3"), IMPORT_CHANGED, { "kill_signal = \"SIGQUIT\"" } },
    { SERVICE("user: '999:998', volumes: ['d:/d', './new:/n']") "volumes: {d: }",
      IMPORT_CHANGED,
      { "name = \"shop_d\"", "name = \"shop_new\"", "uid = \"999\" gid = \"998\"",
        "populate_volumes = [\"/d\"]" } },
    { SERVICE("volumes: ['./x:/x', './x/y:/y']"),
      IMPORT_DATA,
      { "\"/nonexistent/shop/x/y:/y:rw\"", "!volume_mount" } },
    { SERVICE("volumes: ['d:/d']") "volumes: {d: {external: true}}",
      IMPORT_DATA,
      { "type = \"volume\" source = \"d\"" } },
    { SERVICE("secrets: [s]") "secrets: {s: {external: true}}",
      IMPORT_SETUP,
      { "{{ .external_s }}", "error_on_missing_key = true" } },
    { SERVICE("deploy: {replicas: 3, resources: {limits: {cpus: '0.5', memory: 64M}}}"),
      IMPORT_CHANGED,
      { "count = 3", "memory = 64 cpu = 500", "cpu_hard_limit = true" } },
    { SERVICE("command: a\\nb, environment: {A: !!str 010, B: 010, C: 2020-01-01}"),
      IMPORT_CHANGED,
      { "= \"a\\nb\"", "A_000001 = \"010\" B_000002 = \"8\"", "environment.C" } },
    { "services: {a: {image: a}, b: {image: b, network_mode: 'service:a'}, c: {image: c, "
      "network_mode: 'service:a', depends_on: [b]}}",
      IMPORT_CHANGED,
      { "services.c.depends_on.0" } },
    { SERVICE("volumes: [{type: volume, source: '${D:-/srv}', target: /d}]"),
      IMPORT_INVALID,
      { "Define this volume" } },
    { SERVICE("volumes: ['/srv:/d:ro,rw']"), IMPORT_DATA, { "/srv:/d:rw" } },
    { SERVICE("environment: {A: 52.520006599999995, B: 0089123456, C: 2020-1-2}"),
      IMPORT_CHANGED,
      { "52.520006599999995", "0089123456", "environment.B", "environment.C" } },
    { "services: {a: {image: a, network_mode: bridge}, b: {image: b, network_mode: "
      "bridge, links: [a]}}",
      IMPORT_SETUP,
      { "services.b.links" } },
    { "services: {a: {image: a, restart: 'no'}, b: {image: b, depends_on: [a]}}",
      IMPORT_CHANGED,
      { "still wait for their health then do not start",
        "service_completed_successfully" } },
    { POD("", "livenessProbe: {httpGet: {port: 1}}"),
      IMPORT_CHANGED,
      { "redirect to another host" } },
    { SERVICE("stop_grace_period: 1m30s"),
      IMPORT_DATA,
      { "kill_timeout = \"1m30s\"", "max_kill_timeout" } },
    { SERVICE("command: [x, --token, hunter3, 'a://u:hunter4@b'], labels: {l: "
              "a-hunter5}, environment: {DB_PASS: hunter5}"),
      IMPORT_CHANGED,
      { "\"${secret.job.args_000002}\"", "args_000002 = \"hunter3\"" } },
    { "services: {a: {build: ./web}}", IMPORT_SETUP, { "image = \"shop-a:1\"" } },
    { "services: {a: {image: 'postgres:16'}}", IMPORT_DATA, { "/var/lib/postgresql" } },
    { "services: {a: {image: 'postgres:16', restart: on-failure}}",
      IMPORT_DATA,
      { "!require_mounts" } },
    { "services: {a: {image: valkey/valkey:8}, b: {image: redis:7, tmpfs: /data/}}",
      IMPORT_CHANGED,
      { "shop_a-data", "!shop_b-data", "require_mounts = true" } },
    { SERVICE("volumes: ['/srv:/d']"), IMPORT_DATA, { "at the same time" } },
    { POD("volumes: [{name: v, hostPath: {path: /srv}}]",
          "volumeMounts: [{name: v, mountPath: /v}]"),
      IMPORT_DATA,
      { "at the same time" } },
    { SERVICE("volumes: ['/srv:/d:ro', '/run/docker.sock:/s']"),
      IMPORT_SETUP,
      { "/srv:/d:ro" } },
    { SERVICE("volumes: ['d:/d', 'e:/e']") "volumes: {d: {name: db}, e: {name: shop_e}}",
      IMPORT_CHANGED,
      { "name = \"shop_db\"", "name = \"shop_e\"" } },
    { SERVICE("") "networks: {default: {name: proxy}}",
      IMPORT_SETUP,
      { "network_mode = \"proxy\"", "Remove the original" } },
    { SERVICE("entrypoint: hunter, command: --hunter, environment: [A=hunter], labels: "
              "[l=hunter], logging: {options: {o: hunter}}, healthcheck: {test: hunter}, "
              "configs: [c]") "configs: {c: {content: hunter}}",
      IMPORT_CHANGED,
      { "= \"hunter\"", "= \"check\"" } },
    { POD("", "args: [hunter], envFrom: [configMapRef: {name: m}], livenessProbe: "
              "{httpGet: {port: 1, path: '/?hunter', httpHeaders: [{name: A, value: "
              "hunter}]}}") "---\n{kind: ConfigMap, metadata: {name: m}, data: {A: "
                            "hunter}}",
      IMPORT_CHANGED,
      { "= \"/?hunter\"" } },
    { POD("", "livenessProbe: {httpGet: {port: 1, httpHeaders: [{name: A, value: first}, "
              "{name: A, value: second}]}}"),
      IMPORT_CHANGED,
      { "= \"first\"", "= \"second\"" } },
    { SERVICE("hostname: h$TAG"),
      IMPORT_CHANGED,
      { "no secret in them. file.yaml:1: services.a.hostname" } },
    { "services: {a: {extends: b}}", IMPORT_INVALID, { "docker compose config" } },
    { "services: {a: {extends: {}}}", IMPORT_INVALID, { "Name the service" } },
    { SERVICE("extends: []"), IMPORT_INVALID, { "Name the service" } },
    { "services: {alloc: {image: a}}",
      IMPORT_INVALID,
      { "would reject the job", "!occurred" } },
    { SERVICE("mem_limit: 6g"),
      IMPORT_CHANGED,
      { "reserves this memory", ".mem_limit" } },
    { SERVICE("mem_reservation: 6g"),
      IMPORT_CHANGED,
      { "reserves this memory", ".mem_reservation" } },
    { SERVICE("mem_limit: 7m"), IMPORT_CHANGED, { "becomes 10 MiB" } },
    { SERVICE("scale: -1"), IMPORT_INVALID, { "services.a.scale" } },
    { SERVICE("scale: 2, deploy: {replicas: 3}"), IMPORT_INVALID, { "either scale" } },
    { SERVICE("restart: 'on-failure:-1'"), IMPORT_INVALID, { "services.a.restart" } },
    { SERVICE("pids_limit: -1"), IMPORT_CHANGED, { "pids_limit = -1" } },
    { POD("securityContext: {runAsUser: -1}", ""), IMPORT_INVALID, { "runAsUser" } },
    { SERVICE("tmpfs: '/t:mode=0'"), IMPORT_INVALID, { "octal mode" } },
    { SERVICE("tmpfs: '/t:mode=7x'"), IMPORT_INVALID, { "octal mode" } },
    { SERVICE("tmpfs: '/t:ro,rw,exec,uid=0,mode=700,size=1k'"),
      IMPORT_CHANGED,
      { "size = 1024 mode = 448", "noexec", "!readonly" } },
    { SERVICE("tmpfs: '/t:uid=5'"), IMPORT_SETUP, { "belongs to root" } },
    { SERVICE("tmpfs: '/t:nr_inodes=5'"), IMPORT_ACCESS, { "nr_inodes" } },
    { SERVICE("volumes: ['./d:/d:mode=700']"), IMPORT_ACCESS, { "mode=700" } },
    { "services: {a: {image: a, build: .}}",
      IMPORT_ACCESS,
      { "docker tag a shop-a:1", "image = \"shop-a:1\"", "!can upgrade" } },
    { "services: {w: {image: 'x/y:latest'}, A: {image: x/y, build: a, profiles: [p]}}",
      IMPORT_SETUP,
      { "-p shop -f file.yaml build A && docker tag x/y shop-a:1", "image = \"shop-a:1\"",
        "!dockerignore" } },
    { "services: {a.b: {build: .., pull_policy: always}, w: {image: shop-a.b}}",
      IMPORT_ACCESS,
      { "docker tag shop-a.b shop-a-b:1", "!can upgrade", "!force_pull",
        "dockerignore" } },
    { SERVICE("environment: {KEY: \"e\\u0301\"}"), IMPORT_DATA, { "KEY of a" } },
    { SERVICE("configs: [c]") "configs: {c: {content: \"\\u2126\"}}",
      IMPORT_DATA,
      { "secrets/files/configs-0/c of a" } },
    { "services: {a: {image: 'registry:5000/a'}}", IMPORT_CHANGED, { "can upgrade" } },
    { SERVICE("pull_policy: never"), IMPORT_ACCESS, { "foreign image" } },
    { POD("", "imagePullPolicy: Never"), IMPORT_ACCESS, { "foreign image" } },
    { POD("", "env: [{name: A, value: b}], livenessProbe: {exec: {command: [x$(A)]}}"),
      IMPORT_CHANGED,
      { "\"xb\"" } },
    { POD("", "") "---\n{kind: Secret, metadata: {name: s, namespace: test}}",
      IMPORT_CHANGED,
      { "job \"shop-file-test\"" } },
    { SERVICE("ports: ['1:1', '2:2/udp', '3:3', '3:3/udp']"),
      IMPORT_CHANGED,
      { "port_protocols = { \"p1\" = \"tcp\" \"p2\" = \"udp\" }" } },
    { POD("", "ports: [{containerPort: 1, hostPort: 1, protocol: UDP}]"),
      IMPORT_CHANGED,
      { "\"p1\" = \"udp\"" } },
    { SERVICE("ports: ['1:1']}, b: {image: b, ports: ['1:1/udp']"),
      IMPORT_SETUP,
      { "same port number" } },
    { SERVICE(
          "ports: ['1:1']") "networks: {default: {driver_opts: "
                            "{com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}}",
      IMPORT_SETUP,
      { "host_network = \"loopback\"", "keeps its options" } },
    { SERVICE(
          "ports: ['1:1'], networks: [a, b]") "networks: {a: {driver_opts: "
                                              "{com.docker.network.bridge.host_binding_"
                                              "ipv4: 127.0.0.1}}, b: {driver_opts: "
                                              "{com.docker.network.bridge.host_binding_"
                                              "ipv4: 10.0.0.1}}}",
      IMPORT_ACCESS,
      { "[network-address]" } },
    { SERVICE("ports: ['1:1']") "networks: {default: {external: true}}",
      IMPORT_ACCESS,
      { "[network-address]" } },
    { SERVICE("ports: ['1:1'], network_mode: outer"),
      IMPORT_ACCESS,
      { "[network-address]" } },
    { SERVICE("ports: ['127.0.0.1:1:1'], network_mode: outer"),
      IMPORT_SETUP,
      { "must exist" } },
    { SERVICE("working_dir: app"), IMPORT_INVALID, { "Write an absolute path" } },
    { SERVICE("environment: {A: -0}"), IMPORT_CHANGED, { "keep their form" } },
    { SERVICE("command: [x, -p, 80, -P, hunter3, -u, 'a:hunter4', 'sqlcmd -P hunter5'], "
              "environment: {A: 'Uid=a;Pwd=hunter6', VPN_PSK: hunter7, APIKEY2: hunter8, "
              "B: hunter9f86d081884c7d659a}"),
      IMPORT_CHANGED,
      { "\"-p\", \"${secret.job.args_000001}\"", "args_000001 = \"80\"" } },
    { POD("volumes: [{name: v, emptyDir: {}}]",
          "volumeMounts: [{name: v, mountPath: /v, readOnly: true}]"),
      IMPORT_ACCESS,
      { "through /alloc" } },
    { SERVICE("volumes_from: [b]"),
      IMPORT_DATA,
      { "file.yaml:1: services.a.volumes_from" } },
    { SERVICE("blkio_config: {weight: 10}"),
      IMPORT_ACCESS,
      { "services.a.blkio_config" } },
    { SERVICE("read_onyl: true"), IMPORT_UNKNOWN, { "services.a.read_onyl" } },
    { SERVICE("cap_drop: {all: true}"), IMPORT_UNKNOWN, { "services.a.cap_drop.all" } },
    { SERVICE("ports: ['9-7:1']"), IMPORT_INVALID, { "services.a.ports.0" } },
    { SERVICE("extends: b"), IMPORT_INVALID, { "docker compose config" } },
    { SERVICE("depends_on: [a2]}, a2: {image: a, depends_on: [a]"),
      IMPORT_INVALID,
      { "depends on itself" } },
    { SERVICE("user: '${U:?}'"), IMPORT_INVALID, { "Set the variable U" } },
    { SERVICE("profiles: [dev]"), IMPORT_INVALID, { "starts no containers" } },
    { "", IMPORT_INVALID, { "neither" } },
    { "a: [", IMPORT_INVALID, { "not valid YAML" } },
    { "services: {a: 1}", IMPORT_INVALID, { "services.a" } },
    { "services: &a {a: *a}", IMPORT_INVALID, { "64 levels" } },
    { "services: &a {<<: *a}", IMPORT_INVALID, { "<<" } },
    { TRAEFIK("Host(`a.test`) || Host(`b.test`)", ""),
      IMPORT_ACCESS,
      { "hosts = [\"a.test\"]", "hosts = [\"b.test\"]", "to = 80", "!tls =" } },
    { TRAEFIK("(Host(`a.test`, `b.test`)) && PathPrefix(`/api/`)",
              "traefik.http.routers.r.tls.certResolver=x, "
              "traefik.http.services.s.loadbalancer.server.port=90"),
      IMPORT_ACCESS,
      { "paths = [\"/api\"] tls = \"acme\"", "to = 90", "!to = 80" } },
    { TRAEFIK("Host(`a.test`) || Host(`b.test`) && PathPrefix(`/api`)", ""),
      IMPORT_CHANGED,
      { "only Host", "!ingress {" } },
    { TRAEFIK("Host(`a.test`) && ClientIP(`10.0.0.1`)", ""),
      IMPORT_CHANGED,
      { "only Host", "!ingress {" } },
    { TRAEFIK("Host(`a.test`)", "traefik.http.routers.r.service=api@internal"),
      IMPORT_CHANGED,
      { "do not show the port", "!ingress {" } },
    { TRAEFIK("Host(`a.test`)", "traefik.http.routers.r.middlewares=login"),
      IMPORT_CHANGED,
      { "can restrict", "!to = 80" } },
    { TRAEFIK("Host(`a.test`)", "traefik.http.routers.r.entrypoints=vpn"),
      IMPORT_CHANGED,
      { "can restrict", "!to = 80" } },
    { TRAEFIK("Host(`a.test`)", "traefik.enable=false"),
      IMPORT_CHANGED,
      { "!ingress {" } },
    { INGRESS("{tls: [{hosts: ['*.a.test']}], rules: [{host: www.a.test, http: {paths: "
              "[{path: /, backend: {service: {name: w, port: {name: web}}}}]}}]}"),
      IMPORT_ACCESS,
      { "hosts = [\"www.a.test\"] paths = [\"/\"] tls = \"acme\"", "3000 instead of 80",
        "Ingress/i.metadata.annotations" } },
    { INGRESS("{backend: " BACKEND "}"),
      IMPORT_ACCESS,
      { "hosts = [\"localhost\"]", "!tls =", "!constraint" } },
    { INGRESS("{" PATH_RULE("'/(.*)'") "}"),
      IMPORT_SETUP,
      { "regular expressions", "!ingress {" } },
    { INGRESS_WITH(
          "", "x/whitelist-source-range: x",
          "{" PATH_RULE("/admin") "}\n---\nkind: Ingress\nspec: {" PATH_RULE("/") "}"),
      IMPORT_SETUP,
      { "can restrict", "!to = 3000" } },
    { INGRESS("{ingressClassName: tailscale, " PATH_RULE("/") "}"),
      IMPORT_SETUP,
      { "can restrict", "!ingress {" } },
    { INGRESS_WITH("", "kubernetes.io/ingress.class: alb", "{" PATH_RULE("/") "}"),
      IMPORT_SETUP,
      { "can restrict", "!ingress {" } },
    { INGRESS_WITH("", "novel: x", "{" PATH_RULE("/") "}"),
      IMPORT_SETUP,
      { "can restrict", "!ingress {" } },
    { INGRESS_WITH("", "kubernetes.io/ingress.class: nginx", "{" PATH_RULE("/") "}"),
      IMPORT_ACCESS,
      { "ingress {" } },
    { INGRESS("{rules: [http: {paths: [{path: /admin, backend: {serviceName: deny}}, "
              "{path: /, backend: " BACKEND "}]}]}"),
      IMPORT_ACCESS,
      { "an omitted route" } },
    { BALANCER("", "selector: {app: w}"), IMPORT_CHANGED, { "static = 80" } },
    { BALANCER("novel: x",
               "selector: {app: w}") "---\n{kind: Ingress, spec: {" PATH_RULE("/") "}}",
      IMPORT_ACCESS,
      { "this load balancer", "!ingress {" } },
    { BALANCER("", "selector: {app: w}, loadBalancerIP: 10.0.0.1"),
      IMPORT_ACCESS,
      { "this load balancer" } },
    { BALANCER("", "selector: {public: ''}"), IMPORT_CHANGED, { "!static = 80" } },
    { TRAEFIK("Host(`a.test`)", "traefik.enable=0"), IMPORT_CHANGED, { "!ingress {" } },
    { TRAEFIK("Host(`a.test`)",
              "traefik.http.services.s.loadbalancer.server.scheme=https"),
      IMPORT_CHANGED,
      { "requests: traefik.http.services.s", "!ingress {" } },
    { TRAEFIK("Host(`a$TAG.test`)", ""), IMPORT_ACCESS, { "no secret in them" } },
    { SERVICE("expose: [80], labels: ['traefik.http.routers.r.rule=Host(`a.test`)']"),
      IMPORT_CHANGED,
      { "without the label", "!ingress {" } },
    { POD("initContainers: [{name: f, image: f, securityContext: {capabilities: {add: "
          "[NET_ADMIN]}}}]",
          ""),
      IMPORT_ACCESS,
      { "firewall rules", "another address" } },
    { DEPLOYMENT("replicas: 2, strategy: {type: Recreate}"),
      IMPORT_DATA,
      { "two versions" } },
    { DEPLOYMENT("strategy: {type: Recreate}"), IMPORT_CHANGED, { "!two versions" } },
    { SERVICE("ports: ['80-89:1']"), IMPORT_CHANGED, { "first port of the range" } },
    { SERVICE("ports: ['127.0.0.1:90:90', '80:80'], labels: [traefik.enable=true, "
              "'traefik.http.routers.r.rule=Host(`a.test`)']"),
      IMPORT_SETUP,
      { "do not show the port", "!ingress {" } },
    { SERVICE("restart: always}, b: {image: b, network_mode: 'service:a'"),
      IMPORT_DATA,
      { "[endless-work]" } },
    { SERVICE("restart: always}, b: {image: b, network_mode: 'service:a', restart: "
              "always, depends_on: [c]}, c: {image: c"),
      IMPORT_CHANGED,
      { "apply to all services" } },
    { SERVICE("}, b: {image: b, network_mode: 'service:a', restart: always"),
      IMPORT_CHANGED,
      { "mode = \"delay\"", "!services.b.restart" } },
    { SERVICE("}, b: {image: b, network_mode: 'service:a'"),
      IMPORT_CHANGED,
      { "share its network stop" } },
    { SERVICE("volumes: ['./inbox:/i']"), IMPORT_CHANGED, { "volumes replace them" } },
    { SERVICE("volumes: ['/run/docker.sock:/s:ro']"), IMPORT_SETUP, { "of all jobs" } },
    { SERVICE("volumes: ['/tmp/.X11-unix:/x', '/run/dbus:/d']"),
      IMPORT_SETUP,
      { "![shared-data]" } },
    { SERVICE("build: a, pull_policy: never"), IMPORT_SETUP, { "!pull_policy" } },
    { "services: {a: {image: 'x/y:1', build: a, pull_policy: build}}",
      IMPORT_ACCESS,
      { "[foreign-image]" } },
    { WORKLOAD("Deployment", "", "",
               "") "---\n{kind: Service, metadata: {name: s}, spec: {selector: {a: b}, "
                   "type: NodePort, ports: [{port: 7, targetPort: 0}]}}",
      IMPORT_CHANGED,
      { "to = 7" } },
    { POD("volumes: [name: v]", "volumeMounts: [{name: v, mountPath: /v, subPath: a}]"),
      IMPORT_CHANGED,
      { "alloc/data/a" } },
    { POD("volumes: [name: v], initContainers: [{name: i, image: i, volumeMounts: "
          "[{name: v, mountPath: /v, subPath: b}]}]",
          "volumeMounts: [{name: v, mountPath: /v, subPath: a}]"),
      IMPORT_ACCESS,
      { "[empty-dir-shared]" } },
    { SERVICE("scale: 2}, b: {image: b, network_mode: 'service:a'"),
      IMPORT_INVALID,
      { "one replica" } },
    { SERVICE("restart: on-failure}, b: {image: b, depends_on: [a]"),
      IMPORT_DATA,
      { "[endless-work]" } },
    { SERVICE("restart: on-failure, expose: [1]"),
      IMPORT_CHANGED,
      { "exit code 0", "stop at the same time", "do not swap" } },
    { SERVICE("links: [b], depends_on: {b: {required: false}}}, b: {image: b"),
      IMPORT_CHANGED,
      { "on_failure", "cannot start at all", "!optional dependency" } },
    { SERVICE("depends_on: {b: {condition: service_healthy, required: false}}},"
              " b: {image: b, healthcheck: {test: x}"),
      IMPORT_CHANGED,
      { "on_failure", "optional dependency is unhealthy" } },
    { SERVICE("depends_on: {b: {condition: service_healthy}}},"
              " b: {image: b, healthcheck: {test: x}"),
      IMPORT_CHANGED,
      { "!optional dependency" } },
    { POD("", "ports: [{containerPort: 1, hostPort: 0}]"),
      IMPORT_CHANGED,
      { "!to = 1" } },
    { WORKLOAD("Deployment", "", "",
               "") "---\n{kind: Service, metadata: {name: s}, spec: {selector: {a: b}, "
                   "ports: [{port: 1, nodePort: 0}]}}",
      IMPORT_CHANGED,
      { "!to = 1" } },
    { WORKLOAD("Deployment", "", "",
               "") "---\n{kind: Service, metadata: {name: s}, spec: {selector: {a: b}, "
                   "ports: [{port: 1, nodePort: 2}]}}",
      IMPORT_INVALID,
      { "Remove nodePort" } },
    { WORKLOAD("Deployment", "", "",
               "") "---\n{kind: Service, metadata: {name: s}, spec: {selector: {a: b}, "
                   "type: NodePort, ports: [port: 1]}}",
      IMPORT_CHANGED,
      { "chooses the port" } },
    { WORKLOAD("Deployment", "", "",
               "hostNetwork: true") "---\n{kind: Service, metadata: {name: s}, spec: "
                                    "{selector: {a: b}, type: NodePort, ports: [{port: "
                                    "1, nodePort: 2}]}}",
      IMPORT_SETUP,
      { "no other port" } },
    { POD("securityContext: {fsGroup: 0}, volumes: [{name: v, secret: {secretName: s, "
          "defaultMode: 0400}}]",
          "volumeMounts: [{name: v, mountPath: /v, subPath: ca}]") "---\n{kind: Secret, "
                                                                   "metadata: {name: s}, "
                                                                   "stringData: {ca: a, "
                                                                   "ca-key: private}}",
      IMPORT_CHANGED,
      { "v-0/ca\" perms = \"0440\"", "!private" } },
    { POD("securityContext: {fsGroup: 1}, dnsConfig: {options: [{name: use-vc}]}, "
          "volumes: [{name: v, emptyDir: {}}]",
          "volumeMounts: [{name: v, mountPath: /e}]"),
      IMPORT_CHANGED,
      { "fsGroup does not apply", "set dns_options" } },
    { POD("securityContext: {fsGroup: 1}, volumes: [{name: v, persistentVolumeClaim: "
          "{claimName: c}}]",
          "volumeMounts: [{name: v, mountPath: /v, subPath: a}, {name: v, mountPath: /w, "
          "subPath: ./a}]"),
      IMPORT_DATA,
      { "file_c-a", "!file_c--", "do not inherit", "[claim-missing]" } },
    { POD("volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]",
          "volumeMounts: [{name: v, mountPath: /v}]") "---\n{kind: "
                                                      "PersistentVolumeClaim, metadata: "
                                                      "{name: c}}",
      IMPORT_CHANGED,
      { "file_c" } },
    { "{apiVersion: batch/v1, kind: CronJob, metadata: {name: c}, spec: {schedule: '*/15 "
      "2/1 */1 */1 1', jobTemplate: {spec: {template: {spec: {containers: [{name: c, "
      "image: i}]}}}}}}",
      IMPORT_CHANGED,
      { "\"*/15 2/1 * * 1\"" } },
    { SCHEDULED("@midnight"), IMPORT_CHANGED, { "\"@daily\"" } },
    { SCHEDULED("@hourly"), IMPORT_CHANGED, { "\"@hourly\"" } },
    { SCHEDULED("*/60 */24 */32 2-5/13 */7"), IMPORT_CHANGED, { "\"0 0 1 2 0\"" } },
    { SCHEDULED("*/59 ?/23 ? JAN 1-5"), IMPORT_CHANGED, { "\"*/59 */23 * JAN 1-5\"" } },
    { SCHEDULED("00  10 * * 01,03-04,0-0"), IMPORT_CHANGED, { "\"0 10 * * 1,3-4,0\"" } },
    { SCHEDULED("*/0 * * * *"), IMPORT_INVALID, { "invalid interval" } },
    { SCHEDULED("0 0 3 * * ?"), IMPORT_INVALID, { "five fields" } },
    { SCHEDULED("@every 1h"), IMPORT_INVALID, { "Write the times" } },
    { SCHEDULED("CRON_TZ=UTC 0 0 * * *"), IMPORT_INVALID, { "timeZone" } },
    { SELECTED(NAMED_PORT, "",
               "type: NodePort, ports: [{port: 80, targetPort: web}, "
               "{port: 81, targetPort: peer, nodePort: 30081}]"),
      IMPORT_CHANGED,
      { "The pod is Pod/p", "to = 80", "!30081", "s:127.0.0.1" } },
    { SELECTED("", "", "ports: [{port: 80, targetPort: web}]"),
      IMPORT_CHANGED,
      { "The pod is Pod/p", "!s:127.0.0.1" } },
    { SELECTED("", "", "clusterIP: None, ports: [{port: 80, targetPort: web}]"),
      IMPORT_CHANGED,
      { "network_aliases = [\"s\"" } },
    { SELECTED("", "", "trafficDistribution: PreferClose"), IMPORT_CHANGED, { NULL } },
    { EMPTY_SUBPATH("1001"), IMPORT_CHANGED, { "become a tmpfs", "mode = 1023" } },
    { EMPTY_SUBPATH("0"), IMPORT_CHANGED, { "!cannot write to these mounts", "!tmpfs" } },
    { EMPTY_PARTS("s2"), IMPORT_CHANGED, { "become a tmpfs", "!../alloc" } },
    { POD("securityContext: {runAsUser: 1}, volumes: [name: a, name: b]",
          "volumeMounts: [{name: a, mountPath: /a, subPath: s}, "
          "{name: b, mountPath: /b}]"),
      IMPORT_CHANGED,
      { "../alloc/data", "!../alloc/tmp" } },
    { EMPTY_PARTS("s"), IMPORT_SETUP, { "cannot write to these mounts", "!tmpfs" } },
    { EMPTY_PARTS("s/t"), IMPORT_SETUP, { "cannot write to these mounts", "!tmpfs" } },
    { EMPTY_PARTS(""), IMPORT_SETUP, { "cannot write to these mounts", "!tmpfs" } },
    { POD("securityContext: {runAsUser: 1}, volumes: [name: a, name: b, name: c]",
          "volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}, "
          "{name: c, mountPath: /c}]"),
      IMPORT_CHANGED,
      { "../alloc/data", "../alloc/tmp", "\"tmpfs\" target = \"/c\"" } },
    { POD("", "") "---\n{kind: PersistentVolumeClaim, metadata: {name: c}, "
                  "spec: {storageClassName: fast}}",
      IMPORT_CHANGED,
      { "uses these values. file.yaml:6: PersistentVolumeClaim/c" } },
    { WORKLOAD("StatefulSet", "", "volumeClaimTemplates: [metadata: {name: v}]", ""),
      IMPORT_CHANGED,
      { "uses these values." } },
    { POD("", "") "---\n{apiVersion: v1, kind: List, items: []}",
      IMPORT_CHANGED,
      { NULL } },
    { POD("", "") "---\n{kind: List, items: [{kind: Secret}, {kind: NetworkPolicy}]}",
      IMPORT_ACCESS,
      { "[policies]", "uses these values." } },
    { PREPARED("b", "/d"), IMPORT_ACCESS, { "[prepared-volume]" } },
    { PREPARED("a", "/e"), IMPORT_ACCESS, { "[prepared-volume]" } },
    { PREPARED("b", "/e:nocopy"), IMPORT_CHANGED, { "![\"/e\"]" } },
    { SERVICE("volumes: ['d:/d']}, b: {image: b:1, volumes: ['d:/d']") "volumes: {d: }",
      IMPORT_CHANGED,
      { "still empty" } },
    { SERVICE("configs: [{source: c, mode: 0555}]") "configs: {c: {content: hunter}}",
      IMPORT_ACCESS,
      { "[script-readable]", "local/files/configs-0/c", "read-only mounts" } },
    { SERVICE(
          "volumes: ['d:/www:ro']") "volumes: {d: {driver_opts: {o: bind, device: .}}}",
      IMPORT_ACCESS,
      { "[values-mounted]" } },
    { SERVICE("volumes: ['d:/d:ro']") "volumes: {d: {driver: rclone, driver_opts: "
                                      "{device: ':s3,key=hunter:bucket'}}}",
      IMPORT_SETUP,
      { "key=hunter" } },
    { POD("volumes: [{name: v, persistentVolumeClaim: {claimName: d-w-0}}]",
          "volumeMounts: [{name: v, mountPath: /v}]") "---\n" WORKLOAD("StatefulSet", "",
                                                                       "volumeClaimTempla"
                                                                       "tes: [metadata: "
                                                                       "{name: d}]",
                                                                       "initContainers: "
                                                                       "[{name: i, "
                                                                       "image: i, "
                                                                       "volumeMounts: "
                                                                       "[{name: d, "
                                                                       "mountPath: "
                                                                       "/d}]}]"),
      IMPORT_INVALID,
      { "Only the StatefulSet" } },
    { POD("volumes: [name: v], initContainers: [{name: i, image: i, volumeMounts: "
          "[{name: v, mountPath: /v}]}]",
          ""),
      IMPORT_ACCESS,
      { "[empty-dir-shared]" } },
    { POD("volumes: [name: v]", "volumeMounts: [{name: v, mountPath: /v}]"),
      IMPORT_CHANGED,
      { "alloc/data" } },
    { POD("", "envFrom: [secretRef: {name: s, optional: true}]"),
      IMPORT_ACCESS,
      { "[optional-source]" } },
    { POD("", "") "---\n{kind: Namespace, metadata: {name: n, labels: {istio-injection: "
                  "enabled}}}",
      IMPORT_ACCESS,
      { "[service-mesh]" } },
    { WORKLOAD("Deployment", "", "", "") "---\n{apiVersion: serving.knative.dev/v1, "
                                         "kind: Service, metadata: {name: k}}",
      IMPORT_UNKNOWN,
      { "Service/k" } },
    { POD("", "securityContext: {capabilities: {add: [CHOWN], drop: [CHOWN]}}"),
      IMPORT_INVALID,
      { "also in drop" } },
    { POD("",
          "livenessProbe: {tcpSocket: {port: 1}, periodSeconds: 0, failureThreshold: 0}"),
      IMPORT_CHANGED,
      { "interval = \"10s\"", "limit = 3" } },
    { POD("hostNetwork: true",
          "env: [{name: A, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]"),
      IMPORT_CHANGED,
      { "network.ip-address" } },
    { POD("hostname: h",
          "env: [{name: A, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]"),
      IMPORT_CHANGED,
      { "are not set" } },
    { WORKLOAD("ReplicaSet",
               "ownerReferences: [{kind: Deployment, name: d, controller: true}]", "",
               ""),
      IMPORT_INVALID,
      { "run twice" } },
    { WORKLOAD("Job", "annotations: {helm.sh/hook: pre-delete}", "", ""),
      IMPORT_DATA,
      { "[hook-job]" } },
    { WORKLOAD("Job", "", "",
               "initContainers: [{name: s, image: s, restartPolicy: Always}]"),
      IMPORT_DATA,
      { "[shared-work]" } },
    { WORKLOAD("Job", "", "completions: 2, completionMode: Indexed",
               "restartPolicy: Never"),
      IMPORT_CHANGED,
      { "w-${NOMAD_ALLOC_INDEX}", "to each instance", "A retry" } },
    { WORKLOAD("StatefulSet", "", "", "hostname: h"),
      IMPORT_CHANGED,
      { "hostname = \"w-${NOMAD_ALLOC_INDEX}" } },
    { WORKLOAD("DaemonSet", "", "", "nodeSelector: {disks: spare}"),
      IMPORT_ACCESS,
      { "[all-nodes]" } },
    { WORKLOAD("DaemonSet", "", "", "nodeSelector: {kubernetes.io/os: linux}"),
      IMPORT_CHANGED,
      { "for the placement" } },
    { POD("restartPolicy: Never", ""), IMPORT_CHANGED, { "repeats this work" } },
    { POD("restartPolicy: OnFailure", "}, {name: d, image: d"),
      IMPORT_DATA,
      { "reschedule { attempts = 0 unlimited = true" } },
    { SELECTED("", "", ""),
      IMPORT_CHANGED,
      { "can replace unchanged pods", "resolve a name again" } },
    { SERVICE("secrets: [a-b, a_b]") "secrets: {a-b: {external: true}, a_b: {external: "
                                     "true}}",
      IMPORT_INVALID,
      { "the same item" } },
    { SERVICE("restart: 'no'"), IMPORT_CHANGED, { "has the name shop-a" } },
    { SERVICE("restart: always"), IMPORT_CHANGED, { "files outside of volumes" } },
    { SERVICE("network_mode: '${N:-}'"), IMPORT_INVALID, { "mode is empty" } },
    { SERVICE("security_opt: ['seccomp:p.json', 'seccomp:unconfined']"),
      IMPORT_SETUP,
      { "\"seccomp=/nonexistent/shop/p.json\", \"seccomp:unconfined\"" } },
    { SERVICE("volumes: ['.:/www:ro']"), IMPORT_ACCESS, { "read or serve" } },
    { SERVICE("build: {context: a, additional_contexts: [all=.]}"),
      IMPORT_ACCESS,
      { "dockerignore" } },
    { SERVICE("volumes: ['/a:/secrets/:ro', /local], tmpfs: /alloc"),
      IMPORT_INVALID,
      { "at /secrets.", "at /local.", "at /alloc." } },
    { INGRESS_WITH(", hostPort: 81", "", "{" PATH_RULE("/") "}"),
      IMPORT_ACCESS,
      { "static = 81", "port = \"p3000_1\" ingress {" } },
    { POD("", "env: [{name: A, value: b}], args: ['$(A) $$(A) $(date +%F) ${A}']"),
      IMPORT_CHANGED,
      { "\"b $(A) $(date +%F) $${A}\"" } },
    { POD("", "securityContext: {allowPrivilegeEscalation: false}"),
      IMPORT_CHANGED,
      { "no-new-privileges" } },
    { POD("securityContext: {runAsNonRoot: true}", ""),
      IMPORT_ACCESS,
      { "runAsNonRoot" } },
    { POD("", "") "---\nkind: NetworkPolicy\nmetadata: {name: n}",
      IMPORT_ACCESS,
      { "NetworkPolicy/n" } },
    { POD("", "") "---\nkind: Database\nmetadata: {name: n}",
      IMPORT_UNKNOWN,
      { "Database/n" } },
    { POD("volumes: [{name: v, nfs: {path: /}}]",
          "volumeMounts: [{name: v, mountPath: /v}]"),
      IMPORT_DATA,
      { "spec.volumes.0" } },
    { POD("", "lifecycle: {preStop: {exec: {command: [x]}}}"),
      IMPORT_DATA,
      { "lifecycle" } },
    { "apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: c}\nspec: {schedule: '5 4 * "
      "* *', suspend: true, timeZone: Asia/Tokyo, jobTemplate: {spec: {backoffLimit: 0, "
      "activeDeadlineSeconds: 60, completions: 5, template: {spec: {containers: [{name: "
      "c, image: i}]}}}}}",
      IMPORT_CHANGED,
      { "time_zone = \"Asia/Tokyo\" enabled = false",
        "max_running = 1 max_run_duration = \"1m0s\" count = 5",
        "delay = \"10s\" attempts = 0", "reschedule { attempts = 0" } },
};

/* Files with many kinds of fields. A blank after a brace marks a map of labels. */
static const char *const samples[] = {
    "{name: n, services: {a: {image: a, command: [c], entrypoint: e, user: u, hostname: "
    "h, container_name: c, working_dir: /w, restart: always, stop_signal: TERM, "
    "environment: [A=b], labels: [l=m], sysctls: [s=1], dns: [d], extra_hosts: [h=1], "
    "devices: [/d], tmpfs: [/t], links: [b], ulimits: {nofile: {soft: 1, hard: 2}}, "
    "logging: {driver: d, options: {o: p}}, ports: [{target: 1, published: 2}], volumes: "
    "[{type: volume, source: v, target: /v, volume: {nocopy: true}}], configs: [{source: "
    "c, target: /c}], networks: {n: {aliases: [x]}}, depends_on: {b: {condition: "
    "service_started}}, healthcheck: {test: t, interval: 1s}, deploy: {restart_policy: "
    "{condition: any}, resources: {limits: {memory: 1g}}}}, b: {image: b}}, networks: "
    "{n: {name: n, driver: d, ipam: {config: [{subnet: s}]}}}, volumes: {v: {name: v}}, "
    "configs: {c: {content: c}}}",
    "{apiVersion: v1, kind: List, items: [{kind: Service, metadata: {name: s}, spec: "
    "{selector: { a: b}, ports: [{port: 1}]}}, {kind: Deployment, metadata: {name: d}, "
    "spec: {strategy: {type: Recreate}, template: {metadata: {labels: { a: b}}, spec: "
    "{securityContext: {runAsUser: 1}, volumes: [{name: v, persistentVolumeClaim: "
    "{claimName: c}}], containers: [{name: c, image: i, ports: [{containerPort: 1}], "
    "env: [{name: A, valueFrom: {secretKeyRef: {name: s, key: k}}}], resources: {limits: "
    "{cpu: 1}}, securityContext: {capabilities: {drop: [ALL]}}, readinessProbe: "
    "{httpGet: {port: 1}}, volumeMounts: [{name: v, mountPath: /v}]}]}}}}]}"
};

/* Returns all results, with one blank between words. Fails if a secret is outside of the
 * file of the variable. */
static const char *text_convert(struct import *import, const char *text)
{
    _cleanup_(nm_buf_done) struct nm_buf all = { 0 }, values = { 0 }, words = { 0 };

    import->path = "file.yaml";
    import->host = "node";
    import->folder = "/nonexistent/shop";
    nm_map_set(import->arena, &import->environment, "TAG", "7");
    nm_map_set(import->arena, &import->environment, "COMPOSE_PROFILES", "one, two ");
    nm_map_set(import->arena, &import->environment, "PASSWORD", "hunter2");
    import_convert(import, text);
    nm_buf_puts(&all, import_format_report(import, ""));
    for (uint32_t i = 0; i < import->node_commands.n; i++)
        nm_buf_printf(&all, "%s\n", import->node_commands.v[i]);
    for (uint32_t i = 0; i < import->files.n; i++) {
        const struct import_file *file = import->files.v[i];

        nm_buf_puts(file->is_secret ? &values : &all, file->text);
    }
    if (strstr(nm_buf_cstr(&all), "hunter"))
        fail_msg("a secret is visible: %s", text);
    nm_buf_puts(&all, nm_buf_cstr(&values));
    for (char *rest = nm_arena_str(import->arena, nm_buf_cstr(&all)), *word;
         (word = strsep(&rest, " \n"));)
        nm_buf_printf(&words, "%s%s", word, *word ? " " : "");
    return nm_arena_str(import->arena, nm_buf_cstr(&words));
}

static void files_become_jobs(void **state)
{
    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct import strict = { .arena = arena },
                      lenient = { .arena = arena,
                                  .accepted_risks = import_list_risks(arena) };
        const char *result = text_convert(&lenient, cases[i].yaml);

        if (lenient.severity != cases[i].severity)
            fail_msg("%s\nhas the severity %d: %s", cases[i].yaml, lenient.severity,
                     result);
        for (const char *const *part = cases[i].parts; *part; part++)
            if (!strstr(result, *part + (**part == '!')) != (**part == '!'))
                fail_msg("%s\nexpected: %s\n%s", cases[i].yaml, *part, result);
        text_convert(&strict, cases[i].yaml);
        assert_int_equal(strstr(result, "Can open access [public-route]") != NULL,
                         strstr(result, "ingress {") != NULL);
        assert_int_equal(strict.files.n > 0, cases[i].severity < IMPORT_DATA);
        assert_int_equal(lenient.files.n > 0, cases[i].severity < IMPORT_INVALID);
    }
}

static void a_risk_is_accepted_only_by_its_name(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings risks = import_list_risks(arena);

    (void)state;
    for (uint32_t i = 0; i < risks.n; i++) {
        struct import import = { .arena = arena };

        nm_strings_push(arena, &import.accepted_risks, "shared-data");
        nm_strings_push(arena, &import.accepted_risks, risks.v[i]);
        text_convert(&import, SERVICE("volumes: ['/srv:/d'], pull_policy: never"));
        assert_int_equal(import.files.n > 0, nm_streq(risks.v[i], "foreign-image"));
    }
}

static const char *sample_convert_with(struct nm_arena *arena, const char *sample,
                                       const char *at, const char *insertion)
{
    struct import import = { .arena = arena, .accepted_risks = import_list_risks(arena) };

    return text_convert(&import, nm_arena_printf(arena, "%.*s%s%s", (int)(at - sample),
                                                 sample, insertion, at));
}

static void a_new_field_is_visible_in_every_map(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    (void)state;
    for (size_t i = 0; i < NM_COUNT(samples); i++) {
        assert_non_null(
            strstr(sample_convert_with(arena, samples[i], samples[i], ""), "job \""));
        for (const char *at = samples[i]; (at = strchr(at, '{'));)
            if (*++at != ' ' &&
                !strstr(sample_convert_with(arena, samples[i], at, "novel: 1, "),
                        "novel"))
                fail_msg("a field is ignored before: %s", at);
    }
}

static void a_secret_is_hidden_at_every_position(void **state)
{
    (void)state;
    for (const char *at = samples[0]; *at; at++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

        sample_convert_with(arena, samples[0], at, "$PASSWORD");
    }
}

static void a_line_of_a_wrapped_key_is_no_name(void **state)
{
    static const struct {
        const char *end;
        bool is_valid;
    } files[] = {
        { "hunterQ=\n-----END PRIVATE KEY-----\n", false },
        { "hunterQ=\n", false },
        { "hunterXyzQ==\r\nA=b", false },
        { "KEY=\nFOO", true },
        { "ApiKey=\n", true },
        { "ApiKeys=a\n", true },
        { "A=b\nApiKeys=\n", true },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(files); i++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct import import = { .arena = arena,
                                 .accepted_risks = import_list_risks(arena) };
        char path[] = "/tmp/import-env-XXXXXX";
        int fd = mkstemp(path);

        assert_true(dprintf(fd, "PEM=%064d\n%064d\r\n%s", 0, 0, files[i].end) > 0);
        close(fd);
        text_convert(&import, nm_arena_printf(arena, SERVICE("env_file: %s"), path));
        unlink(path);
        assert_int_equal(import.files.n > 0, files[i].is_valid);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(files_become_jobs),
        cmocka_unit_test(a_risk_is_accepted_only_by_its_name),
        cmocka_unit_test(a_new_field_is_visible_in_every_map),
        cmocka_unit_test(a_secret_is_hidden_at_every_position),
        cmocka_unit_test(a_line_of_a_wrapped_key_is_no_name),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
