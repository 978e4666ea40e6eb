import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { ServerChild } from '../helpers/child.ts';
import { CHROMIUM, findHostProgram, serverBinary } from './install/binaries.ts';

const FLAGS = [
  '--headless',
  '--no-sandbox',
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  // A host's own Chromium would still contact its vendor.
  '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
  '--disable-dev-shm-usage',
  '--hide-scrollbars',
  '--remote-debugging-port=0',
];

type Fields = Readonly<Record<string, unknown>>;
interface Message {
  readonly id?: number;
  readonly method?: string;
  readonly sessionId?: string;
  readonly params?: Fields;
  readonly result?: Fields;
  readonly error?: { readonly message: string };
}

/** A headless browser, controlled with the DevTools protocol. */
export class Chromium {
  readonly #child: ServerChild;
  readonly #socket: WebSocket;
  readonly #waiting = new Map<number, PromiseWithResolvers<Fields>>();
  readonly #listeners = new Map<string, (method: string, params: Fields) => void>();
  #lastId = 0;

  private constructor(child: ServerChild, socket: WebSocket) {
    this.#child = child;
    this.#socket = socket;
    socket.addEventListener('message', ({ data }) => this.#receive(JSON.parse(String(data)) as Message));
    socket.addEventListener('close', () => {
      for (const { reject } of this.#waiting.values()) reject(new Error('the browser has ended'));
    });
  }

  /** Starts the browser, which keeps its profile in this empty directory. */
  static async start(directory: string): Promise<Chromium> {
    const profile = join(directory, 'profile');
    const { program, env } = await prepareBrowser(directory);
    const child = await ServerChild.start(
      program,
      [...FLAGS, `--user-data-dir=${profile}`, 'about:blank'],
      join(directory, 'chromium.log'),
      { ...process.env, HOME: directory, ...env },
    );
    const [port, path] = await child.untilReady('the port of the browser', async () => {
      const lines = (await readFile(join(profile, 'DevToolsActivePort'), 'utf8')).split('\n');
      return lines.length === 2 && lines;
    });
    const socket = new WebSocket(`ws://127.0.0.1:${port}${path}`);
    await once(socket, 'open');
    return new Chromium(child, socket);
  }

  async newPage(): Promise<BrowserPage> {
    const { browserContextId } = await this.send('Target.createBrowserContext', {});
    const { targetId } = await this.send('Target.createTarget', { url: 'about:blank', browserContextId });
    const { sessionId } = await this.send('Target.attachToTarget', { targetId, flatten: true });
    const page = new BrowserPage((method, params) => this.send(method, params, String(sessionId)));
    this.#listeners.set(String(sessionId), (method, params) => page.handleEvent(method, params));
    await Promise.all(['Page', 'Runtime', 'Network', 'Log'].map((domain) => page.send(`${domain}.enable`)));
    return page;
  }

  send(method: string, params: Fields, sessionId?: string): Promise<Fields> {
    const id = ++this.#lastId;
    const waiting = Promise.withResolvers<Fields>();
    this.#waiting.set(id, waiting);
    this.#socket.send(
      JSON.stringify({ id, method, params, ...(sessionId === undefined ? {} : { sessionId }) }),
    );
    return waiting.promise;
  }

  async stop(): Promise<void> {
    this.#socket.close();
    await this.#child.kill();
  }

  #receive({ id, method, sessionId, params = {}, result = {}, error }: Message): void {
    if (id === undefined) {
      this.#listeners.get(sessionId ?? '')?.(method ?? '', params);
      return;
    }
    const waiting = this.#waiting.get(id);
    this.#waiting.delete(id);
    if (error) waiting?.reject(new Error(error.message));
    else waiting?.resolve(result);
  }
}

/** Returns the path of the browser, and the variables that it needs. */
async function prepareBrowser(directory: string): Promise<{ program: string; env: NodeJS.ProcessEnv }> {
  if (!CHROMIUM) return { program: findInstalledBrowser(), env: {} };
  const program = await serverBinary(CHROMIUM);
  // The package's own configuration expects fonts where AWS Lambda has them.
  const fonts = `<dir>${join(dirname(program), 'fonts')}</dir><cachedir>${directory}/font-cache</cachedir>`;
  await writeFile(join(directory, 'fonts.conf'), `<fontconfig>${fonts}</fontconfig>`);
  // The package's libraries need glibc 2.34. With an older one, the browser uses those of the host.
  const env = { LD_LIBRARY_PATH: join(dirname(program), 'al2023/lib') };
  const canLoadLibraries = spawnSync(program, ['--version'], { env }).status === 0;
  return { program, env: { ...(canLoadLibraries && env), FONTCONFIG_PATH: directory } };
}

function findInstalledBrowser(): string {
  const program = findHostProgram('chromium') ?? findHostProgram('chromium-browser');
  if (program !== undefined) return program;
  throw new Error(`on ${process.arch}, this test needs a browser: install the package chromium`);
}

/** A tab that records its errors and requests. */
export class BrowserPage {
  /** Console errors, exceptions and violations of the content security policy. */
  readonly errors: string[] = [];
  readonly requests: string[] = [];
  readonly send: (method: string, params?: Fields) => Promise<Fields>;
  #loaded: (() => void) | undefined;

  constructor(send: (method: string, params: Fields) => Promise<Fields>) {
    this.send = (method, params = {}) => send(method, params);
  }

  handleEvent(method: string, params: Fields): void {
    if (method === 'Page.loadEventFired') this.#loaded?.();
    if (method === 'Network.requestWillBeSent')
      this.requests.push((params as { request: { url: string } }).request.url);
    if (method === 'Runtime.exceptionThrown') this.errors.push(JSON.stringify(params));
    if (
      method === 'Runtime.consoleAPICalled' &&
      /error|warning|assert/.test(String((params as { type: string }).type))
    )
      this.errors.push(JSON.stringify(params));
    if (method === 'Log.entryAdded') this.errors.push((params as { entry: { text: string } }).entry.text);
  }

  /** Navigates to the URL, and waits until the page is completely loaded. */
  async open(url: string): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#loaded = resolve;
    await this.send('Page.navigate', { url });
    await promise;
  }

  /** Evaluates a JavaScript expression and resolves with its value, which must be JSON. */
  async evaluate<T>(expression: string): Promise<T> {
    const { result, exceptionDetails } = await this.send('Runtime.evaluate', {
      expression,
      returnByValue: true,
      awaitPromise: true,
    });
    if (exceptionDetails) throw new Error(JSON.stringify(exceptionDetails));
    return (result as { value: T }).value;
  }

  async resize(width: number, height: number): Promise<void> {
    await this.send('Emulation.setDeviceMetricsOverride', {
      width,
      height,
      deviceScaleFactor: 1,
      mobile: width < 500,
    });
  }

  async prefer(scheme: 'dark' | 'light'): Promise<void> {
    await this.send('Emulation.setEmulatedMedia', {
      features: [{ name: 'prefers-color-scheme', value: scheme }],
    });
  }
}
