/** The values for `serverChart`. Only add what the values of the official charts can set, too. */
export interface ServerChart {
  readonly name: 'openbao' | 'vault';
  /** By default, the namespace is the same as the name. */
  readonly namespace?: string;
  readonly image: string;
  readonly replicas: number;
  /** Whether the nodes use the certificate in the Secret `vault-ha-tls`. */
  readonly hasTls?: boolean;
  /** Whether the configuration has `retry_join`. By default, an operator has to join each node. */
  readonly hasRetryJoin?: boolean;
  /** Whether each node's ID is the name of its pod. By default, a node generates one, and saves it in a file. */
  readonly setNodeId?: boolean;
  /** Overrides the default of OpenBao's chart. */
  readonly podManagementPolicy?: 'Parallel';
  /** The `seal` stanza for auto-unseal. */
  readonly seal?: string;
  readonly hasRawEndpoint?: boolean;
  readonly extraContainers?: readonly object[];
  /** As in Helm, this replaces the list, so with TLS, it must contain `TLS_VOLUME`. */
  readonly volumes?: readonly object[];
}

export const TLS_VOLUME = { name: 'tls', secret: { secretName: 'vault-ha-tls' } };

const PORTS = [
  { name: 'http', port: 8200 },
  { name: 'https-internal', port: 8201 },
];

/**
 * Returns the same resources as the official OpenBao and Vault charts, with their names, labels and defaults.
 * It also sets these of their values: restricted security contexts, a CPU request and an HTTP probe.
 */
export function serverChart(values: ServerChart): readonly object[] {
  const { name, image, replicas, podManagementPolicy, extraContainers = [], hasTls, hasRetryJoin } = values;
  const { namespace = name, seal = '', volumes = hasTls ? [TLS_VOLUME] : [] } = values;
  const scheme = hasTls ? 'https' : 'http';
  const isOpenBao = name === 'openbao';
  const variable = (key: string) => `${isOpenBao ? 'BAO' : 'VAULT'}_${key}`;
  const selector = {
    'app.kubernetes.io/name': name,
    'app.kubernetes.io/instance': name,
    component: 'server',
  };
  const metadata = (suffix = '') => ({ name: `${name}${suffix}`, namespace });
  const service = (suffix: string, spec: object) => ({
    apiVersion: 'v1',
    kind: 'Service',
    metadata: metadata(suffix),
    spec: { ports: PORTS, selector, ...spec },
  });
  const account = { kind: 'ServiceAccount', name, namespace };
  const podVariable = (name: string, fieldPath: string) => ({ name, valueFrom: { fieldRef: { fieldPath } } });
  const peers = Array.from(
    { length: hasRetryJoin ? replicas : 0 },
    (_, index) => `${scheme}://${name}-${index}.${name}-internal:8200`,
  );
  const certificate = 'tls_cert_file = "/tls/vault.crt"\ntls_key_file = "/tls/vault.key"';
  const leaderCa = hasTls ? 'leader_ca_cert_file = "/tls/vault.ca"' : '';
  const config = `
    ui = true
    disable_mlock = true
    ${values.hasRawEndpoint ? 'raw_storage_endpoint = true' : ''}
    listener "tcp" {
      ${hasTls ? certificate : 'tls_disable = true'}
      address = "[::]:8200"
      cluster_address = "[::]:8201"
    }
    storage "raft" {
      path = "/${name}/data"
      ${peers.map((peer) => `retry_join {\nleader_api_addr = "${peer}"\n${leaderCa}\n}`).join('\n')}
    }
    service_registration "kubernetes" {}
    ${seal}`;
  return [
    { apiVersion: 'v1', kind: 'ServiceAccount', metadata: metadata() },
    {
      apiVersion: 'rbac.authorization.k8s.io/v1',
      kind: 'Role',
      metadata: metadata('-discovery-role'),
      rules: [{ apiGroups: [''], resources: ['pods'], verbs: ['get', 'watch', 'list', 'update', 'patch'] }],
    },
    {
      apiVersion: 'rbac.authorization.k8s.io/v1',
      kind: 'RoleBinding',
      metadata: metadata('-discovery-rolebinding'),
      roleRef: { apiGroup: 'rbac.authorization.k8s.io', kind: 'Role', name: `${name}-discovery-role` },
      subjects: [account],
    },
    {
      apiVersion: 'rbac.authorization.k8s.io/v1',
      kind: 'ClusterRoleBinding',
      metadata: { name: `${namespace}-server-binding` },
      roleRef: { apiGroup: 'rbac.authorization.k8s.io', kind: 'ClusterRole', name: 'system:auth-delegator' },
      subjects: [account],
    },
    { apiVersion: 'v1', kind: 'ConfigMap', metadata: metadata('-config'), data: { 'config.hcl': config } },
    service('', { publishNotReadyAddresses: true }),
    service('-internal', { clusterIP: 'None', publishNotReadyAddresses: true }),
    service('-active', {
      publishNotReadyAddresses: true,
      selector: { ...selector, [`${name}-active`]: 'true' },
    }),
    {
      apiVersion: 'apps/v1',
      kind: 'StatefulSet',
      metadata: metadata(),
      spec: {
        serviceName: `${name}-internal`,
        podManagementPolicy: podManagementPolicy ?? (isOpenBao ? 'OrderedReady' : 'Parallel'),
        replicas,
        updateStrategy: { type: 'OnDelete' },
        selector: { matchLabels: selector },
        template: {
          metadata: { labels: selector },
          spec: {
            serviceAccountName: name,
            terminationGracePeriodSeconds: 10,
            securityContext: {
              runAsNonRoot: true,
              runAsUser: 100,
              runAsGroup: 1000,
              fsGroup: 1000,
              seccompProfile: { type: 'RuntimeDefault' },
            },
            containers: [
              {
                name,
                image,
                command: [isOpenBao ? '/bin/bao' : '/bin/vault'],
                args: ['server', '-config=/config/config.hcl'],
                env: [
                  podVariable('POD_IP', 'status.podIP'),
                  podVariable('HOSTNAME', 'metadata.name'),
                  podVariable(variable('K8S_POD_NAME'), 'metadata.name'),
                  podVariable(variable('K8S_NAMESPACE'), 'metadata.namespace'),
                  { name: variable('ADDR'), value: `${scheme}://127.0.0.1:8200` },
                  { name: variable('API_ADDR'), value: `${scheme}://$(POD_IP):8200` },
                  { name: variable('CLUSTER_ADDR'), value: `https://$(HOSTNAME).${name}-internal:8201` },
                  ...(values.setNodeId ? [podVariable(variable('RAFT_NODE_ID'), 'metadata.name')] : []),
                  { name: 'HOME', value: '/tmp' },
                  ...(hasTls ? [{ name: variable('CACERT'), value: '/tls/vault.ca' }] : []),
                ],
                securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ['ALL'] } },
                // Without a request, a server gets almost no processor time on a busy node.
                resources: { requests: { cpu: '100m' } },
                readinessProbe: {
                  httpGet: {
                    path: '/v1/sys/health?standbyok=true',
                    port: 8200,
                    scheme: scheme.toUpperCase(),
                  },
                  periodSeconds: 1,
                },
                volumeMounts: [
                  { name: 'data', mountPath: `/${name}/data` },
                  { name: 'config', mountPath: '/config' },
                  { name: 'tmp', mountPath: '/tmp' },
                  ...(hasTls ? [{ name: 'tls', mountPath: '/tls' }] : []),
                ],
              },
              ...extraContainers,
            ],
            volumes: [
              { name: 'config', configMap: { name: `${name}-config` } },
              { name: 'tmp', emptyDir: {} },
              ...volumes,
            ],
          },
        },
        volumeClaimTemplates: [
          {
            metadata: { name: 'data' },
            spec: { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '10Gi' } } },
          },
        ],
      },
    },
  ];
}
