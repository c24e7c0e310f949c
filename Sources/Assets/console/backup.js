/** Downloads a backup of the node as one tar file. Unpacked, it is a directory as `roost backup` writes it. */

/** The number of bytes per request. */
const PART = 4 << 20;
const BLOCK = 512;

/**
 * Downloads a backup and saves it as a file. Returns its size in bytes. `onProgress` gets the bytes read and the total.
 * `pin` adds the node's name to a path, so that all requests reach the same node.
 */
export async function backUp(node, pin, onProgress) {
  const manifest = await node.ask("POST", pin("/api/v1/backups"));
  const path = `/api/v1/backups/${encodeURIComponent(manifest.id)}`;
  // A tar header has 100 bytes for folder and file name.
  const name = manifest.name.replace(/[^\w.-]/g, "_").slice(0, 30);
  const folder = `roost-${name}-${manifest.taken_at.slice(0, 19).replaceAll(":", "")}`;
  const all = manifest.files.reduce((sum, { size }) => sum + size, 0);
  const parts = [];
  let done = 0;
  try {
    for (const { name: file, size } of manifest.files) {
      parts.push(header(`${folder}/${file}`, size));
      for (let place = 0; place < size; place += PART) {
        const count = Math.min(PART, size - place);
        const part = `${encodeURIComponent(file)}?offset=${place}&count=${count}`;
        const answer = await node.fetch(pin(`${path}/${part}`));
        const bytes = await answer.blob(); // browsers keep large blobs on disk
        if (!answer.ok || bytes.size !== count) throw new Error(`${file} could not be read completely.`);
        parts.push(bytes);
        onProgress((done += count), all);
      }
      parts.push(padding(size));
    }
  } finally {
    await node.ask("DELETE", pin(path));
  }
  // Written last: a backup without this file is incomplete.
  const text = new TextEncoder().encode(JSON.stringify(manifest));
  parts.push(header(`${folder}/backup.json`, text.length), text, padding(text.length), new Uint8Array(2 * BLOCK));
  save(new Blob(parts, { type: "application/x-tar" }), `${folder}.tar`);
  return all;
}

function save(blob, name) {
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(blob), download: name });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

const padding = (size) => new Uint8Array((BLOCK - (size % BLOCK)) % BLOCK);

/** A tar header (ustar, POSIX.1-1988) for a file that only its owner can read. */
function header(name, size) {
  const block = new Uint8Array(BLOCK);
  const write = (text, place) => block.set(new TextEncoder().encode(text), place);
  const octal = (number, digits) => number.toString(8).padStart(digits, "0");
  write(name, 0);
  write("0000600\0" + "0000000\0" + "0000000\0", 100); // mode, user, group
  write(`${octal(size, 11)}\0${octal(Math.floor(Date.now() / 1_000), 11)}\0`, 124);
  write("        0", 148); // the checksum counts as spaces; then the type
  write("ustar\0" + "00", 257);
  write(`${octal(block.reduce((sum, byte) => sum + byte, 0), 6)}\0 `, 148);
  return block;
}
