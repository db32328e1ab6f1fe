/** A client of the live feed. As in a browser, an event counts only once it has fully arrived. */
export class EventReader {
  readonly documents: Map<string, unknown> = new Map();
  readonly types: string[] = [];
  lastId: string | undefined;
  #rest = '';

  receive(text: string): void {
    const events = `${this.#rest}${text}`.split('\n\n');
    this.#rest = events.pop() ?? '';
    for (const event of events) this.#apply(event);
  }

  cut(): void {
    this.#rest = '';
  }

  #apply(event: string): void {
    const fields = new Map(
      event.split('\n').map((line) => line.split(/: (.*)/s, 2) as [string, string]),
    );
    this.lastId = fields.get('id') ?? this.lastId;
    const type = fields.get('event');
    if (type === undefined) return;
    this.types.push(type);
    if (type === 'snapshot') this.documents.clear();
    for (const [name, value] of Object.entries(JSON.parse(fields.get('data') ?? '{}'))) {
      if (value === null) this.documents.delete(name);
      else this.documents.set(name, value);
    }
  }
}
