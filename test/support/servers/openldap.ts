import { execFile } from 'node:child_process';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { ServerChild } from '../helpers/child.ts';
import { freePorts, isListening } from '../helpers/ports.ts';
import { scratchDirectory } from '../helpers/scratch.ts';
import { onTestFinished } from '../helpers/test-end.ts';

export const PEOPLE = 'ou=people,dc=test';

/** Starts OpenLDAP with one user for the current test, and returns its URL. */
export async function startOpenldap(user: string, password: string): Promise<string> {
  const directory = await scratchDirectory();
  const [data, config, people] = [
    join(directory, 'data'),
    join(directory, 'slapd.conf'),
    join(directory, 'people.ldif'),
  ];
  await mkdir(data);
  const schemas = ['core', 'cosine', 'inetorgperson']
    .map((name) => `include /etc/ldap/schema/${name}.schema\n`)
    .join('');
  const database = `database mdb\nsuffix "dc=test"\nrootdn "cn=admin,dc=test"\ndirectory ${data}\n`;
  await writeFile(
    config,
    `${schemas}modulepath /usr/lib/ldap\nmoduleload back_mdb\npidfile ${join(directory, 'pid')}\n${database}`,
  );
  const root = 'dn: dc=test\nobjectClass: dcObject\nobjectClass: organization\no: test\ndc: test\n';
  const group = `dn: ${PEOPLE}\nobjectClass: organizationalUnit\nou: people\n`;
  const person = `dn: uid=${user},${PEOPLE}\nobjectClass: inetOrgPerson\nuid: ${user}\ncn: ${user}\nsn: ${user}\nuserPassword: ${password}\n`;
  await writeFile(people, [root, group, person].join('\n'));
  await promisify(execFile)('slapadd', ['-f', config, '-l', people]);
  const [port] = await freePorts('127.0.0.1', 1);
  const address = `ldap://127.0.0.1:${port}`;
  const child = await ServerChild.start(
    'slapd',
    ['-d', '0', '-h', address, '-f', config],
    join(directory, 'slapd.log'),
  );
  onTestFinished(() => child.kill());
  await child.until('OpenLDAP to answer', async () => await isListening(port!));
  return address;
}
