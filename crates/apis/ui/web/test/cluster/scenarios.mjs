// What users do with the UI, in headless Chromium against a real cluster: `npm run cluster`.
//
// The files share the cluster, and the order matters: the first one finds it empty, and the last one fills it.
import "./first-steps.mjs";
import "./invocations.mjs";
import "./incidents.mjs";
import "./forms.mjs";
import "./signals.mjs";
import "./pauses.mjs";
import "./periods.mjs";
import "./instances.mjs";
import "./state.mjs";
import "./hostile.mjs";
import "./views.mjs";
import "./release.mjs";
import "./pruning.mjs";
import "./versions.mjs";
import "./secure.mjs";
import "./failures.mjs";
import "./large.mjs";
