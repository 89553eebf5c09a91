// Takes the pictures of `screenshots.sh`. It opens forms and questions, but submits none.
import process from "node:process";
import { chromium } from "playwright-core";

const [admin, folder, executablePath] = process.argv.slice(2);
const only = new RegExp(process.env.ONLY ?? "");
/** @type {Record<string, string>} */
const extraHTTPHeaders = process.env.ABIDE_TOKEN ? { authorization: `Bearer ${process.env.ABIDE_TOKEN}` } : {};
const FIRST_ROW = "main a.row:visible";

/** @type {Record<string, [path: string, click?: string]>} */
const PAGES = {
  now: [""],
  question: ["", "main a:text-is('Cancel'):visible"],
  // Only the phone layout has a menu.
  menu: ["", "[popovertarget]:visible"],
  invocations: ["/invocations"],
  selection: ["/invocations?filter=Order", "[name=pick]:enabled"],
  failing: ["/invocations?filter=Mail/send", FIRST_ROW],
  chain: ["/invocations?filter=Contract/draft", FIRST_ROW],
  "fan-out": ["/invocations?filter=Report/make", FIRST_ROW],
  checkout: ["/invocations?filter=Checkout/pay", FIRST_ROW],
  job: ["/jobs/1"],
  letters: ["/deadletters"],
  letter: ["/deadletters", FIRST_ROW],
  schedules: ["/schedules"],
  "schedule-form": ["/schedules", "main a:text-is('Edit')"],
  services: ["/services"],
  service: ["/services/Order"],
  playground: ["/services", "main a:text-is('add')"],
  objects: ["/objects?service=Order"],
  object: ["/objects/Order/o3"],
  sql: ["/sql?query=SELECT status, count(*) FROM sys_invocation GROUP BY 1"],
  cluster: ["/cluster"],
  audit: ["/audit"],
  "sign-in": ["/sign-in"],
};

/** @param {string} message */
function fail(message) {
  console.error(message);
  process.exitCode = 1;
}

const browser = await chromium.launch({ executablePath });
const page = await browser.newPage({ locale: "en-GB", reducedMotion: "reduce", extraHTTPHeaders });
page.on("pageerror", (error) => fail(`${page.url()}: ${error.message}`));
for (const [name, [path, click]] of Object.entries(PAGES)) {
  const variants = [360, 1280, 1600]
    .flatMap((width) => /** @type {const} */ (["light", "dark"]).map((theme) => ({ width, theme, file: `${name}-${theme}-${width}` })))
    .filter(({ file, width }) => only.test(file) && (name !== "menu" || width === 360));
  if (!variants.length) continue;
  await page.setViewportSize({ width: variants[0].width, height: 800 });
  await page.goto(`${admin}/ui${path}`);
  if (click) {
    if (!(await page.locator(click).count())) {
      console.log(`${name}: skipped, because the page has no such item`);
      continue;
    }
    await page.locator(click).first().click();
    await page.mouse.move(0, 0);
    await page.waitForLoadState();
  }
  await page.locator("[aria-busy], #live:text('Connecting')").first().waitFor({ state: "detached" });
  for (const { width, theme, file } of variants) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme: theme });
    await page.screenshot({ path: `${folder}/${file}.png`, fullPage: !click || click === FIRST_ROW });
    if (await page.evaluate("document.documentElement.scrollWidth > innerWidth")) fail(`${file} is wider than its window`);
  }
}
await browser.close();
