// Takes records out of the page: into files, and into the clipboard.

import { blob } from "./api.js";
import { h } from "./dom.js";

export const placeOf = ({ partition, offset }) => `${partition}:${offset}`;

/// These records in full, one JSON a line.
export async function jsonLines(topic, records) {
  return (await blob("export", { topic, places: records.map(placeOf).join(".") })).text();
}

/// The same for a spreadsheet, which needs the mark at the beginning to read UTF-8.
export async function csv(topic, records) {
  const data = (owner, name) => {
    if (owner[`${name}Schema`] !== undefined) return typeof owner[name] === "string" ? owner[name] : JSON.stringify(owner[name]);
    return owner[`${name}Base64`] === undefined ? owner[name] : `base64:${owner[`${name}Base64`]}`;
  };
  // Numbers of decoded values keep their digits, where the browser can.
  const exact = (_, value, read) => (typeof value === "number" && !Number.isSafeInteger(value) && JSON.rawJSON ? JSON.rawJSON(read.source) : value);
  const rows = (await jsonLines(topic, records)).trimEnd().split("\n").map((text) => {
    const record = JSON.parse(text, exact);
    const headers = record.headers.map((header) => `${header.key}=${data(header, "value") ?? ""}`).join("\n");
    const texts = [new Date(Number(record.timestamp?.rawJSON ?? record.timestamp ?? NaN)).toJSON(), data(record, "key"), data(record, "value"), headers];
    return [record.partition, record.offset, ...texts.map(csvCell)].join(",");
  });
  return `\ufeff${["partition,offset,time,key,value,headers", ...rows].join("\r\n")}\r\n`;
}

/// A spreadsheet would run text that begins like a formula: an apostrophe keeps it text.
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
  // Browsers offer the clipboard to localhost and HTTPS alone; elsewhere a copy event reaches it.
  const fill = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const copied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  return copied ? "Copied" : "The browser does not let this page copy: use Save.";
}
