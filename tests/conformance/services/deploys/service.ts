import { order } from "./order.ts";
import { serve } from "./serve.ts";

serve({ services: [order] });
