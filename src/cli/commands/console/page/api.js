// Requests to the program that serves this page.

/** Returns the reply to a call, or throws the program's message. The relative address includes the token. */
export async function call(name, parameters = {}) {
  let response;
  try {
    response = await fetch(`api/${name}`, { method: "POST", body: JSON.stringify(parameters) });
  } catch {
    throw new Error("cannot reach `quorate console`; is it still running?");
  }
  const reply = await response.json();
  if (!response.ok) throw Object.assign(new Error(reply.error.replaceAll("\n", "; ")), { isConflict: response.status === 409 });
  return reply;
}

/** What the program was started with: the name of the `ensemble`, its `chroot`, and `isWritable`. */
export const about = await call("about");

/** A sequence of requests of which only the last one counts, since replies may overtake each other. */
export class Latest {
  #count = 0;

  /** Begins a request. Returns a function that says whether it is still the last one. */
  begin() {
    const own = ++this.#count;
    return () => own === this.#count;
  }
}

/** Repeats a task, with a pause after each run. A hidden page asks nothing of the servers. */
export class Poller {
  #latest = new Latest();

  constructor(pauseMs, task) {
    Object.assign(this, { pauseMs, task });
  }

  async start() {
    const isCurrent = this.#latest.begin();
    while (isCurrent()) {
      if (!document.hidden) await this.task(isCurrent);
      await new Promise((resume) => setTimeout(resume, this.pauseMs));
    }
  }

  stop() {
    this.#latest.begin();
  }
}
