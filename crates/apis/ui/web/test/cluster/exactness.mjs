// The UI shows and changes exactly what it says.
import "./values.mjs";
import "./claims.mjs";
import "./sessions.mjs";
