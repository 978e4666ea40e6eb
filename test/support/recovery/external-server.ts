/** This is a multicast address, to which the kernel rejects TCP connections without sending anything. */
export const UNREACHABLE_ADDRESS = '224.0.0.1:5432';

/**
 * The drill generates a root token from the unseal key. OpenBao needs the first setting, and Vault 2 the
 * second. Like the chart's server, this one has no audit device in its configuration.
 */
export const ALLOW_GENERATE_ROOT = {
  isBare: true,
  listener: 'disable_unauthed_generate_root_endpoints = false',
  extraConfig: 'enable_unauthenticated_access = ["generate-root"]',
};
