// A stand-in for the Hugging Face Hub with one model: node hub.mjs WEIGHTS prints its URL, and then a
// line for each download of the weights. They are on a separate storage server. The hub advertises Xet
// but issues no tokens, so a client fails if the mirror does not hide Xet.
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";

const weights = readFileSync(process.argv[2]);
const sum = createHash("sha256").update(weights).digest("hex");
const config = Buffer.from('{"layers":2}');
const commit = "c0ffee".padEnd(40, "0");
const files = [
	{ type: "file", path: "config.json", size: config.length, oid: "1".repeat(40) },
	{ type: "file", path: "weights.bin", size: weights.length, oid: "2".repeat(40), lfs: { oid: sum, size: weights.length, pointerSize: 130 }, xetHash: sum },
];

function send(request, response, data, headers) {
	const [, from, to] = /bytes=(\d+)-(\d*)/.exec(request.headers.range ?? "") ?? [];
	const part = from === undefined ? data : data.subarray(Number(from), to === "" ? undefined : Number(to) + 1);
	if (from !== undefined) {
		headers["Content-Range"] = `bytes ${from}-${Number(from) + part.length - 1}/${data.length}`;
	}
	response.writeHead(from === undefined ? 200 : 206, { ...headers, "Content-Length": part.length });
	response.end(request.method === "HEAD" ? undefined : part);
}

// upload accepts the repository team/new by LFS, and prints the SHA-256 of the file that it gets.
async function upload(request, response, pathname) {
	const body = Buffer.concat(await request.toArray());
	const url = `http://${request.headers.host}/team/new`;
	let result = { url };
	if (request.method === "PUT") {
		console.log(`uploaded ${createHash("sha256").update(body).digest("hex")}`);
	} else if (request.headers.authorization !== "Bearer hf_writer") {
		return response.writeHead(401).end();
	} else if (pathname.includes("/preupload/")) {
		result = { files: JSON.parse(body).files.map((f) => ({ path: f.path, uploadMode: "lfs", shouldIgnore: false })) };
	} else if (pathname.endsWith("/objects/batch")) {
		result = { transfer: "basic", objects: JSON.parse(body).objects.map((o) => ({ ...o, actions: { upload: { href: `${url}/lfs` } } })) };
	} else if (pathname.includes("/commit/")) {
		console.log("committed");
		result = { commitUrl: `${url}/commit/${commit}`, commitOid: commit };
	}
	send(request, response, Buffer.from(JSON.stringify(result)), { "Content-Type": "application/json" });
}

const storage = createServer((request, response) => {
	console.log(`storage ${request.method}`);
	send(request, response, weights, {});
});
storage.listen(0, "127.0.0.1", () => {
	const hub = createServer((request, response) => {
		const json = (value) => send(request, response, Buffer.from(JSON.stringify(value)), { "Content-Type": "application/json" });
		const { pathname } = new URL(request.url, "http://hub");
		if (/^\/api\/repos\/create|\/team\/new/.test(pathname)) {
			upload(request, response, pathname);
		} else if (pathname.startsWith("/api/models/team/model/paths-info/")) {
			let body = "";
			request.on("data", (part) => (body += part));
			request.on("end", () => json(files.filter((f) => JSON.parse(body).paths.includes(f.path)).map((f) => ({ ...f, lastCommit: { id: commit, title: "all", date: "2026-01-01T00:00:00Z" } }))));
		} else if (pathname.startsWith("/api/models/team/model/tree/")) {
			json(files);
		} else if (/^\/api\/models\/team\/model($|\/revision\/)/.test(pathname)) {
			json({ _id: "1", id: "team/model", sha: commit, siblings: files.map((f) => ({ rfilename: f.path })), private: false, gated: false, downloads: 0, likes: 0, lastModified: "2026-01-01T00:00:00Z" });
		} else if (pathname.endsWith("/config.json")) {
			send(request, response, config, { ETag: `"${"1".repeat(40)}"`, "X-Repo-Commit": commit });
		} else if (pathname.endsWith("/weights.bin")) {
			const at = `http://127.0.0.1:${storage.address().port}/weights`;
			response.writeHead(302, {
				Location: at, "X-Repo-Commit": commit, "X-Linked-Size": weights.length, "X-Linked-Etag": `"${sum}"`, "X-Xet-Hash": sum,
				Link: `<${at}>; rel="xet-auth", <${at}>; rel="xet-reconstruction-info"`,
			});
			response.end();
		} else {
			response.writeHead(404, { "X-Error-Code": "RepoNotFound" });
			response.end();
		}
	});
	hub.listen(0, "127.0.0.1", () => console.log(`http://127.0.0.1:${hub.address().port}`));
});
