// Exports records to files and to the clipboard.

import { blob } from "./api.js";
import { h } from "./dom.js";

export const placeOf = ({ partition, offset }) => `${partition}:${offset}`;

/// Fetches the complete records as JSON Lines.
export async function jsonLines(topic, records) {
  return (await blob("export", { topic, places: records.map(placeOf).join(".") })).text();
}

/// Fetches the complete records as CSV, with the byte order mark that spreadsheets need to detect UTF-8.
export async function csv(topic, records) {
  const data = (owner, name) => {
    if (owner[`${name}Schema`] !== undefined) return typeof owner[name] === "string" ? owner[name] : JSON.stringify(owner[name]);
    return owner[`${name}Base64`] === undefined ? owner[name] : `base64:${owner[`${name}Base64`]}`;
  };
  // Preserve the precision of decoded numbers if the browser supports it.
  const exact = (_, value, read) => (typeof value === "number" && !Number.isSafeInteger(value) && JSON.rawJSON ? JSON.rawJSON(read.source) : value);
  const rows = (await jsonLines(topic, records)).trimEnd().split("\n").map((text) => {
    const record = JSON.parse(text, exact);
    const headers = record.headers.map((header) => `${header.key}=${data(header, "value") ?? ""}`).join("\n");
    const texts = [new Date(Number(record.timestamp?.rawJSON ?? record.timestamp ?? NaN)).toJSON(), data(record, "key"), data(record, "value"), headers];
    return [record.partition, record.offset, ...texts.map(csvCell)].join(",");
  });
  return `\ufeff${["partition,offset,time,key,value,headers", ...rows].join("\r\n")}\r\n`;
}

/// Quotes a cell. Text that looks like a formula gets a leading apostrophe, so that a spreadsheet does not
/// evaluate it.
function csvCell(text) {
  if (text === null) return "";
  const safe = /^[\t\r]|^[\s\x00-\x1f]*[=+\-@＝＋－＠]/.test(text) ? `'${text}` : text;
  return `"${safe.replaceAll('"', '""')}"`;
}

export function saveFile(name, content) {
  const link = h("a", { href: URL.createObjectURL(new Blob([content])), download: name });
  link.click();
  URL.revokeObjectURL(link.href);
  return `Saved as ${name}`;
}

export async function copyText(text) {
  if (navigator.clipboard) {
    await navigator.clipboard.writeText(text);
    return "Copied";
  }
  // The Clipboard API is available only on localhost and HTTPS. Fall back to a copy event.
  const fill = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const copied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  return copied ? "Copied" : "The browser blocked access to the clipboard. Use Save instead.";
}
