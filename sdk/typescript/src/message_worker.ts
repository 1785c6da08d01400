import type { Held, Verdict } from "./acknowledgements.js";
import { lockLost } from "./errors.js";
import { isFailure, outcomeOf } from "./outcomes.js";
import { withSignal } from "./signals.js";
import { inTraceOf } from "./trace.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";
import { acquiredMessage, type Message, Worker } from "./worker.js";

/** The worker of `queue.work`. It accepts a message when its handler returns, and lets handlers finish at a shutdown. */
export class MessageWorker<T> extends Worker {
  /** The messages of an acquire that does not wait count as begun, so that a shutdown uses up none of their deliveries. */
  protected readonly drainsFirst = true;

  constructor(
    transport: Transport,
    path: string,
    private readonly handler: (message: Message<T>) => unknown,
  ) {
    super(transport, path);
  }

  protected renewalInterval(lock: number): number {
    return lock / 3;
  }

  protected async handle(message: wire.Message, { controller }: Held): Promise<Verdict> {
    try {
      const acquired = withSignal(acquiredMessage<T>(message), controller);
      await inTraceOf(acquired, () => this.handler(acquired));
      return "accept";
    } catch (error) {
      if (isFailure(error)) this.transport.report(error);
      return outcomeOf(error);
    }
  }

  protected onLost({ token, controller }: Held): void {
    if (controller.signal.aborted) return;
    const error = lockLost(`the lock of the message ${token} was lost, so it may be delivered again`);
    controller.abort(error);
    this.transport.report(error);
  }
}
