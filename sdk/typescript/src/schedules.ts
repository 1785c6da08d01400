import { randomId } from "./bytes.js";
import { stringify } from "./json.js";
import { type Camel, onlyOptions, pathOf, toCamel } from "./options.js";
import { type Position, type RecordOptions, serialise } from "./records.js";
import { type Duration, durationText } from "./time.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

/** `record` is as the API has it, so that the fields of its value keep their names. */
export type ScheduleInfo = Camel<Omit<wire.Schedule, "record">> & Pick<wire.Schedule, "record">;

/** Give either `cron` or `every`. */
export interface ScheduleOptions extends Omit<RecordOptions, "timestamp"> {
  /** Five fields, or a name such as `@daily`. */
  cron?: string | undefined;
  /** The IANA time zone of `cron`. Default: UTC. */
  timezone?: string | undefined;
  /** An interval of at least one second. */
  every?: Duration | undefined;
  /** Which times are written late after an outage. Default: `latest`. */
  missed?: wire.MissedTimes | undefined;
  /** Stores JSON in the wire format of the topic's schema. */
  encode?: boolean | undefined;
}

function infoOf({ record, ...rest }: wire.Schedule): ScheduleInfo {
  return { ...toCamel(rest), ...(record ? { record } : {}) };
}

/** Schedules: records that the cluster writes on a timetable. */
export class Schedules {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Creates or replaces a schedule. It is safe to call at every start of a program. */
  async set(name: string, topic: string, value: unknown, options: ScheduleOptions): Promise<ScheduleInfo> {
    onlyOptions(options, ["cron", "timezone", "every", "missed", "encode", "key", "headers", "delay", "partition"]);
    const { cron, timezone, missed, encode = false } = options;
    const settings = stringify({ topic, cron, timezone, every: durationText("every", options.every), missed, encode });
    // With the caller's trace context, every future record would join that one trace.
    const body = `{"record":${serialise(value, options, encode, {})},${settings.slice(1)}`;
    return infoOf(await this.#transport.json<wire.Schedule>("PUT", pathOf("schedules", name), { body }));
  }

  /** The schedule's settings, its next and last times, and why it cannot write. */
  async describe(name: string): Promise<ScheduleInfo> {
    return infoOf(await this.#transport.json<wire.Schedule>("GET", pathOf("schedules", name)));
  }

  async pause(name: string): Promise<ScheduleInfo> {
    return infoOf(await this.#transport.json<wire.Schedule>("POST", `${pathOf("schedules", name)}/pause`));
  }

  /** Resumes the schedule with its next due time. */
  async resume(name: string): Promise<ScheduleInfo> {
    return infoOf(await this.#transport.json<wire.Schedule>("POST", `${pathOf("schedules", name)}/resume`));
  }

  /** Writes the schedule's record now, once. */
  async run(name: string): Promise<Position> {
    return this.#transport.json<Position>("POST", `${pathOf("schedules", name)}/run`, { headers: { "idempotency-key": randomId() } });
  }

  /** All schedules, by name. */
  async list(): Promise<ScheduleInfo[]> {
    return this.#transport.list("/v1/schedules", (page: wire.ScheduleList) => page.schedules.map(infoOf));
  }

  /** Deletes a schedule. Its records are kept. */
  async delete(name: string): Promise<void> {
    await this.#transport.delete(pathOf("schedules", name));
  }
}
