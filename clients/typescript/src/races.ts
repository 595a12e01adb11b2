/** Counts the places that the requests of one call have taken in their races. */

import type { Race } from "./messages.js";

export class Races {
  readonly #connected = new Map<number, number>();

  /** Call this once when a request has its connection. Without a race it always has a place. */
  takePlace(race: Race | null | undefined): boolean {
    if (!race) return true;
    const earlier = this.#connected.get(race.id) ?? 0;
    this.#connected.set(race.id, earlier + 1);
    return earlier < race.places;
  }
}
