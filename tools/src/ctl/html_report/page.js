// Zooms the picture: each shape has its time in data-from and data-to, and is positioned within the visible time range.
"use strict";
const picture = document.getElementById("picture");
const shapes = [...picture.querySelectorAll("[data-from]")];
const ticks = [...picture.querySelectorAll("[data-tick]")];
const whole = [Number(picture.dataset.begin), Number(picture.dataset.end)];
const WIDTH = 1000;
let shown = [...whole];

function draw() {
  const scale = WIDTH / (shown[1] - shown[0]);
  for (const shape of shapes) {
    const left = Math.max((shape.dataset.from - shown[0]) * scale, -5);
    const right = Math.min((shape.dataset.to - shown[0]) * scale, WIDTH + 5);
    shape.style.display = right < 0 || left > WIDTH ? "none" : "";
    shape.setAttribute("x", left);
    shape.setAttribute("width", Math.max(right - left, Number(shape.dataset.least)));
  }
  for (const tick of ticks) {
    const time = new Date(shown[0] + (shown[1] - shown[0]) * tick.dataset.tick);
    const two = (number) => String(number).padStart(2, "0");
    const day = `${two(time.getMonth() + 1)}-${two(time.getDate())} `;
    const fine = shown[1] - shown[0] < 60000 ? `.${String(time.getMilliseconds()).padStart(3, "0")}` : "";
    tick.textContent = `${day}${two(time.getHours())}:${two(time.getMinutes())}:${two(time.getSeconds())}${fine}`;
  }
}

function show(begin, end) {
  const span = Math.min(Math.max(end - begin, 100), whole[1] - whole[0]);
  const start = Math.min(Math.max(begin, whole[0]), whole[1] - span);
  shown = [start, start + span];
  draw();
}

/** Zooms by a factor. `at`, from 0 to 1, stays where it is. */
function zoom(factor, at = 0.5) {
  const span = shown[1] - shown[0];
  const fixed = shown[0] + span * at;
  show(fixed - span * factor * at, fixed + span * factor * (1 - at));
}

picture.addEventListener("wheel", (event) => {
  event.preventDefault();
  const box = picture.getBoundingClientRect();
  zoom(event.deltaY > 0 ? 1.3 : 1 / 1.3, (event.clientX - box.left) / box.width);
}, { passive: false });
picture.addEventListener("pointermove", (event) => {
  if (event.buttons !== 1) return;
  const moved = (event.movementX / picture.getBoundingClientRect().width) * (shown[1] - shown[0]);
  show(shown[0] - moved, shown[1] - moved);
});
picture.addEventListener("dblclick", () => show(...whole));
for (const button of document.querySelectorAll("[data-zoom]")) {
  button.addEventListener("click", () => zoom(Number(button.dataset.zoom)));
}
for (const button of document.querySelectorAll("[data-at]")) {
  button.addEventListener("click", () => show(button.dataset.at - 15000, Number(button.dataset.at) + 45000));
}
document.getElementById("all").addEventListener("click", () => show(...whole));
draw();
