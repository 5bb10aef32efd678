// about is one about a document, whose ID may begin as a flag does.
export const about = (what, words, flags = []) => command(what, ...(words.some((w) => w?.startsWith('-')) ? [...flags, '--', ...words] : [...words, ...flags]))

export const shellWord = (w) => (/^[\w./:,=%@+-]+$/.test(w) ? w : `'${String(w).replaceAll("'", `'\\''`)}'`)

// command is a command line of idb, quoted for a shell. undefined and false are left out.
export function command(...words) {
  return ['idb', ...words.filter((w) => w !== undefined && w !== false && w !== null)]
    .map(shellWord)
    .join(' ')
}
