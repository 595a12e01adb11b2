// What rates.js makes of a series of answers: [[second, {node: [incarnation, clock, history] or null}]].
async ([module, answers]) => {
  const { Rates } = await import(module);
  const rates = new Rates();
  const node = ([number, told]) => ({
    node: Number(number),
    view: told && { status: { incarnation: told[0], clock_s: told[1] }, history: told[2] },
  });
  for (const [at, nodes] of answers)
    rates.add({ t: new Date(at * 1000).toISOString(), nodes: Object.entries(nodes).map(node) });
  const totals = ["attempts", "exhaustions", "outage"].map((kind) => [kind, rates.total(kind)]);
  const partial = rates.known().filter(({ isPartial }) => isPartial).length;
  const shaded = rates.known().filter(({ isSparse }) => isSparse).length;
  return { ...Object.fromEntries(totals), partial, shaded, kept: rates.seen.size };
}
