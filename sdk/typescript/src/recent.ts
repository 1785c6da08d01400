const SIZE_MAX = 1000;

/** Keeps the newest values by their keys. One that is forgotten still finishes what it has begun. */
export class Recent<T> {
  readonly #values = new Map<string, T>();

  get(key: string, create: () => T): T {
    let value = this.#values.get(key);
    if (value === undefined) {
      if (this.#values.size === SIZE_MAX) this.#values.delete(this.#values.keys().next().value!);
      this.#values.set(key, (value = create()));
    }
    return value;
  }
}
