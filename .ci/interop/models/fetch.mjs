// Downloads a model through a mirror and prints its directory: node fetch.mjs MIRROR_URL CACHE_DIR
import { snapshotDownload } from "@huggingface/hub";

console.debug = () => {};
console.log(await snapshotDownload({ repo: "team/model", hubUrl: `${process.argv[2]}/hf`, cacheDir: process.argv[3] }));
