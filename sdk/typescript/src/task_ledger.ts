// The node's rules for unique names, priorities, expiry and children, for the jobs of a test. It runs nothing, and its time passes only in `advance`.

import type { JobInfo } from "./job_info.js";
import { PRIORITIES } from "./job_options.js";
import type { HeaderValue } from "./records.js";
import { milliseconds } from "./time.js";

/** What the ledger needs of a job. It keeps `job` up to date. */
export interface Listed {
  queue: string;
  job: Omit<JobInfo, "status">;
  headers: Record<string, HeaderValue>;
}

/** A place in line, which a job inherits from the one that it replaces. */
interface Place<E> {
  entry: E;
  /** The index of its priority. */
  rank: number;
  /** The time beyond which no delay moves its job. */
  latestDue: number;
  expiresAt: number;
}

interface Family<E> {
  children: E[];
  last: E;
  ended: number;
}

/** It is empty for a job without a unique name. */
const nameOf = ({ queue, job }: Listed): string => (job.unique ? `${queue} ${job.task} ${job.unique}` : "");

function durationIn({ headers }: Listed, name: string): number | undefined {
  const text = headers[name];
  return typeof text === "string" ? milliseconds(name, text) : undefined;
}

function delayOf(entry: Listed): number {
  const at = entry.headers["deliver-at"];
  return typeof at === "string" ? Math.max(Date.parse(at) - entry.job.submittedAt!, 0) || 0 : (durationIn(entry, "deliver-after") ?? 0);
}

export class Ledger<E extends Listed> {
  /** One for each priority, in the order in which the jobs run. */
  readonly #lines = PRIORITIES.map(() => new Set<Place<E>>());
  readonly #places = new Map<E, Place<E>>();
  readonly #waitingNames = new Map<string, Place<E>>();
  readonly #runningNames = new Set<string>();
  readonly #successors = new Map<E, E>();
  /** By their parents, and by their children and `then`. */
  readonly #spawned = new Map<E, Family<E>>();
  readonly #families = new Map<E, Family<E>>();
  #now = 0;

  /** Whether a job waits, be it only for the running one of its name. */
  get hasWaiting(): boolean {
    return this.#places.size > 0;
  }

  /** Puts a new job in line. */
  add(entry: E): void {
    const own = this.#placeFor(entry);
    const older = this.#waitingNames.get(nameOf(entry));
    const place = older ? this.#replace(older, own) : this.#enter(own);
    place.expiresAt = Math.min(this.#now + delayOf(entry), place.latestDue) + (durationIn(entry, "job-expires") ?? Infinity);
  }

  /** Puts a job back in line after an attempt, unless a newer one of its name waits. */
  addAgain(entry: E): void {
    const newer = this.#waitingNames.get(nameOf(entry));
    const place = this.#enter(this.#placeFor(entry));
    if (!newer) return;
    this.#leave(newer);
    Object.assign(this.#replace(place, newer), { latestDue: newer.latestDue, expiresAt: newer.expiresAt });
  }

  /** The job that runs next, if one can. */
  next(): E | undefined {
    for (const line of this.#lines) for (const { entry } of line) if (!this.#runningNames.has(nameOf(entry))) return entry;
    return undefined;
  }

  /** Takes a job out of line. No other of its name runs until `release`. */
  begin(entry: E): void {
    this.#leave(this.#places.get(entry)!);
    if (entry.job.unique) this.#runningNames.add(nameOf(entry));
  }

  release(entry: E): void {
    this.#runningNames.delete(nameOf(entry));
  }

  end(entry: E, ending: Partial<JobInfo>): void {
    const place = this.#places.get(entry);
    if (place) this.#leave(place);
    Object.assign(entry.job, ending, { ended: true, endedAt: Date.now() });
    const family = this.#families.get(entry);
    if (!family || family.last === entry) return;
    family.ended++;
    this.#update(family);
  }

  /** Ends `parent`. `last` gets in line once all children have ended. */
  spawn(parent: E, children: E[], last: E): void {
    const family = { children, last, ended: 0 };
    this.#succeed(parent, last, { state: "done", lastError: undefined, stack: undefined });
    this.#spawned.set(parent, family);
    for (const member of [...children, last]) this.#families.set(member, family);
    for (const child of children) this.add(child);
    this.#update(family);
  }

  /** The job whose outcome counts for this one. */
  follow(entry: E): E {
    for (let next; (next = this.#successors.get(entry)); ) entry = next;
    return entry;
  }

  /** Those of the job, or of the one that has replaced it. */
  childrenOf(entry: E): E[] | undefined {
    while (entry.job.state === "replaced") entry = this.#successors.get(entry)!;
    return this.#spawned.get(entry)?.children;
  }

  /** Returns the jobs that it has ended. */
  cancel(entry: E): E[] {
    const target = this.follow(entry);
    const family = this.#families.get(target);
    const open = [target, ...(family?.last === target ? family.children : [])].filter(({ job }) => !job.ended);
    for (const each of open) this.end(each, { state: "cancelled" });
    return open;
  }

  advance(time: number): void {
    this.#now += time;
    for (const { entry, expiresAt } of [...this.#places.values()]) if (expiresAt <= this.#now) this.end(entry, { state: "expired" });
  }

  #placeFor(entry: E): Place<E> {
    const rank = PRIORITIES.indexOf(entry.job.priority ?? "normal");
    return { entry, rank, latestDue: this.#now + (durationIn(entry, "job-max-delay") ?? Infinity), expiresAt: Infinity };
  }

  #enter(place: Place<E>): Place<E> {
    this.#lines[place.rank]!.add(place);
    this.#places.set(place.entry, place);
    if (place.entry.job.unique) this.#waitingNames.set(nameOf(place.entry), place);
    return place;
  }

  #leave(place: Place<E>): void {
    this.#lines[place.rank]!.delete(place);
    this.#places.delete(place.entry);
    this.#waitingNames.delete(nameOf(place.entry));
  }

  /** Gives the job of `newer` the older place, and the better priority. */
  #replace(place: Place<E>, newer: Place<E>): Place<E> {
    const replaced = place.entry;
    if (newer.rank < place.rank) this.#leave(place);
    else this.#places.delete(replaced);
    this.#succeed(replaced, newer.entry, { state: "replaced" });
    return this.#enter(Object.assign(place, { entry: newer.entry, rank: Math.min(place.rank, newer.rank) }));
  }

  #succeed(entry: E, successor: E, ending: Partial<JobInfo>): void {
    this.#successors.set(entry, successor);
    this.end(entry, { ...ending, successor: successor.job.id });
  }

  #update({ children, last, ended }: Family<E>): void {
    last.job.children = { total: children.length, ended };
    if (ended === children.length && !last.job.ended) this.add(last);
  }
}
