import { expect, it } from 'vitest';
import { selectPublicVariables } from '../../../src/cli/root/run-as-user.ts';

it.each([
  ['VAULT_ADDR', 'https://vault.example.com:8200'],
  ['https_proxy', 'proxy.example.com:3128'],
  ['NOTIFY_SOCKET', '@notify'],
])("passes root's %s=%s to another user", (name, value) => {
  expect(selectPublicVariables({ [name]: value })).toEqual({ [name]: value });
});

it.each([
  ['VAULT_TOKEN', 'hvs.secret'],
  ['BAO_TOKEN', 's.secret'],
  ['AWS_SECRET_ACCESS_KEY', 'secret'],
  ['HTTPS_PROXY', 'http://root:secret@proxy.example.com:3128'],
  ['https_proxy', 'root:secret@proxy.example.com:3128'],
])("keeps root's %s=%s from another user", (name, value) => {
  expect(selectPublicVariables({ [name]: value })).toEqual({});
});
